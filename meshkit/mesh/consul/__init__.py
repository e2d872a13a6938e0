"""Create and change Consul's Helm values, config entries and ACL rules without connecting to a cluster."""
