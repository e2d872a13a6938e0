"""Install and operate HashiCorp's Consul chart. ``chart`` names the module for each part of the interface."""
