"""Call Consul's HTTP API through python-consul2."""
