"""Read and join the requests that the proxies have recorded."""
