"""Record the outages that an agent sees, with their evidence, and report them to a webhook."""
