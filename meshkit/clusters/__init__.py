"""Select, reach, lock and wait for Kubernetes clusters. This package knows nothing of Consul."""
