"""Install and operate the Consul federation."""
