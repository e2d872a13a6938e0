"""Install and uninstall Consul's Helm releases, and wait for their workloads."""
