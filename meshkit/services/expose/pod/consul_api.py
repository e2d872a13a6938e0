"""Connect to the Consul servers of the proxy's datacenter."""

from __future__ import annotations

from meshkit.base.pod import client
from meshkit.base.pod.consul import ConsulClient, ConsulConnection, Credentials
from meshkit.services.expose.pod.view import View


def connect(view: View, timeout_s: float = client.TIMEOUT_S) -> ConsulConnection:
    """Return a connection with the view's address and credentials."""
    credentials = Credentials(view.credentials["ca.crt"], view.credentials["token"])
    server_name = f"server.{view.config['datacenter']}.consul"
    return ConsulClient(f"https://{view.config['consul']}", server_name, lambda: credentials, timeout_s).connect()
