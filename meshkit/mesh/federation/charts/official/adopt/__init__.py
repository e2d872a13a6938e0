"""Create a federation from existing Consul installations, or explain why that is impossible."""
