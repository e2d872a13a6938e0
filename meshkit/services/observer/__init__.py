"""Let on-call engineers and teams read the mesh without exec, Secrets or port forwards to its pods."""
