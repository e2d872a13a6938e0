"""Configure the Envoy in a proxy's pod. This package imports only the standard library and ``base.pod``."""
