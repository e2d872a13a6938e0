"""Remove a datacenter or the whole federation."""
