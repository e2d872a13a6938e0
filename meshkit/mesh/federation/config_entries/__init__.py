"""Read and write Consul's config entries."""
