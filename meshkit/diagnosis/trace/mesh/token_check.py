"""Define the result of checking an ACL token's rights. It never contains the token's secret."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

# The holders of tokens that are not hops.
DNS = "DNS"
REPLICATION = "replication"


class Right(NamedTuple):
    """An access level for a resource in a datacenter. Resources such as ``acl`` have no name."""

    datacenter: str
    resource: str
    name: str
    access: str

    def __str__(self) -> str:
        return f"{self.resource}:{self.access}{f' on {self.name}' if self.name else ''} in {self.datacenter}"


Need = tuple[Right, ...]
"""Rights of which a path needs at least one, such as the rights to read the nodes of a service's instances."""


@dataclass(frozen=True)
class TokenCheck:
    """The token that a hop, DNS or replication uses in ``datacenter``. ``accessor`` is empty if Consul lacks the token.

    ``unmet`` are needs of which the token has no right, and ``partly_met`` the missing rights of other needs.
    ``scopes`` describe the parts of the token that don't apply in the datacenters of missing rights. With
    ``is_replaced``, the token is local, so that the anonymous token lacks the rights in other datacenters.
    """

    holder: str
    datacenter: str
    accessor: str = ""
    description: str = ""
    unmet: tuple[Need, ...] = ()
    partly_met: tuple[Need, ...] = ()
    scopes: tuple[str, ...] = ()
    is_replaced: bool = False
