"""Connect to Kubernetes, Helm and Consul. ``client_protocols`` defines what the other modules implement."""
