"""Install and operate meshkit's own Consul chart. ``chart`` names the module for each part of the interface."""
