"""The keeper's program. It imports only the standard library and ``base.pod``."""
