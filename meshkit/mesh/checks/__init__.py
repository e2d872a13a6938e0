"""Define checks, and those of Consul, which ``federate`` waits for. ``diagnosis.health`` adds the others."""
