"""Describe the NAT through which a platform's nodes reach the public address of another cluster.

A NAT gives each node a number of ports for one destination, and a closed connection holds its port for a while.
Kubernetes doesn't report that number, so these are the clouds' defaults.
"""

from __future__ import annotations

from dataclasses import dataclass

FEWEST_PORTS = 64
"""The smallest default of all clouds. meshkit's own connections must fit into it, and leave room for the users'."""

HOLD_S = 120.0
"""The time for which Cloud NAT holds the port of a closed connection."""


@dataclass(frozen=True)
class Nat:
    """The default number of a node's ports, and the hint to get more. Without ``is_known``, the number is a guess."""

    ports: int
    hint: str
    is_known: bool = True
    large_cluster_ports: int = 0
    """The default in clusters with 101 to 200 nodes, if it is smaller."""

    @property
    def fewest_ports(self) -> int:
        """The number that a node has at least, unless its cluster is huge."""
        return self.large_cluster_ports or self.ports


# https://cloud.google.com/nat/docs/ports-and-addresses
GOOGLE = Nat(
    FEWEST_PORTS,
    "let Cloud NAT give a node more ports: gcloud compute routers nats update NAT --router ROUTER --region REGION "
    "--no-enable-endpoint-independent-mapping --enable-dynamic-port-allocation --min-ports-per-vm 1024",
)

# https://learn.microsoft.com/azure/load-balancer/load-balancer-outbound-connections
AZURE = Nat(
    1024,
    "allocate more ports in the load balancer's outbound rule, or add a NAT gateway to the nodes' subnet",
    large_cluster_ports=256,
)
AKS = Nat(
    AZURE.ports,
    "give each node more ports. All nodes, including those of upgrades, share 64,000 for each outbound address: "
    "az aks update --resource-group GROUP --name CLUSTER --load-balancer-outbound-ports PORTS",
    large_cluster_ports=AZURE.large_cluster_ports,
)

# https://docs.aws.amazon.com/vpc/latest/userguide/nat-gateway-basics.html. All nodes share these ports.
AWS = Nat(
    55_000,
    "add an address to the NAT gateway: aws ec2 associate-nat-gateway-address --nat-gateway-id GATEWAY "
    "--allocation-ids ADDRESS",
)

LAB = Nat(
    FEWEST_PORTS,
    "open fewer connections for two minutes, or turn off the lab's NAT: meshkit lab up CONTEXT --no-strict",
    is_known=False,
)
UNKNOWN = Nat(FEWEST_PORTS, "give the nodes more ports in your NAT gateway, or reuse connections", is_known=False)

PLATFORMS = {"gke": GOOGLE, "gcp": GOOGLE, "aks": AKS, "azure": AZURE, "eks": AWS, "aws": AWS, "lab": LAB}


def get_nat(platform: str) -> Nat:
    """Return the NAT for a key of ``platforms.yaml``."""
    return PLATFORMS.get(platform, UNKNOWN)
