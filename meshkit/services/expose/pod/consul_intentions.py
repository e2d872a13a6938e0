"""Read a proxy's intentions, so that no outdated permission returns.

A restarted server answers from old data while it replays its log, unless the read is consistent. A secondary
replicates without such reads, so it can store the primary's old data. The primary must therefore confirm each change.
"""

from __future__ import annotations

from contextlib import closing

from meshkit.base.pod.consul import ConsulConnection
from meshkit.base.pod.errors import ProgramError
from meshkit.services.expose.pod import consul_api
from meshkit.services.expose.pod.consul_values import Intentions
from meshkit.services.expose.pod.view import View

ROOTS = "/v1/connect/ca/roots?consistent"
"""The first request to a datacenter. Other paths check the token before they wait for the end of a replay."""

REPLAYING = "Not ready to serve consistent reads"
PRIMARY_TIMEOUT_S = 10.0
"""A server reports its replay after 7 s (rpc_hold_timeout)."""


class UnconfirmedError(ProgramError):
    """The primary is unreachable, or refuses the request."""


def read(api: ConsulConnection, identity: str, datacenter: str = "") -> Intentions:
    """Return the intentions that a datacenter stores (default: the proxy's own)."""
    path = f"/v1/connect/intentions/match?by=destination&name={identity}&consistent"
    rules = api.request("GET", f"{path}&dc={datacenter}" if datacenter else path)[identity] or ()
    return tuple((each["SourceName"], each.get("Action", "")) for each in rules if not each.get("SourcePeer"))


def confirm(api: ConsulConnection, view: View, local: Intentions) -> Intentions:
    """Return the primary's intentions. Raise StatusError during its replay, and UnconfirmedError if it fails."""
    primary = api.request("GET", "/v1/acl/replication")["SourceDatacenter"]
    if not primary:
        return local
    try:
        with closing(consul_api.connect(view, PRIMARY_TIMEOUT_S)) as remote:
            remote.request("GET", f"{ROOTS}&dc={primary}")
            return read(remote, view.config["identity"], primary)
    except ProgramError as error:
        if REPLAYING in str(error):
            raise
        raise UnconfirmedError(f"can't confirm new permissions with the primary {primary}: {error}") from error
