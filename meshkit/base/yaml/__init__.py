"""Read and write YAML as Helm and kubectl do."""
