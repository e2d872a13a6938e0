"""Define the pattern for one part of a name in the arguments of all traces."""

LABEL = r"[a-z0-9][-a-z0-9]{0,62}"
