"""Check whether the clusters are ready for the installation of Consul."""
