"""Call Consul's HTTP API through python-consul2."""

from meshkit.clusters.backends.consul.client import ConsulClient

__all__ = ["ConsulClient"]
