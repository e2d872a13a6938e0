"""Install and operate HashiCorp's Consul chart. ``official_chart`` names the module for each part of the interface."""
