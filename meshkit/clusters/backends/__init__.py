"""Connect to Kubernetes, Helm and Consul. ``base`` defines protocols, and the other modules implement them."""
