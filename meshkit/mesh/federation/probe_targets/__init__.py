"""Supply probes with the mesh's addresses, identities and temporary intentions."""
