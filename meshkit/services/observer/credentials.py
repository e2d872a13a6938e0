"""Give the observers a read-only ACL token. Like the proxies' tokens, it is derived from the management token."""

from __future__ import annotations

from functools import partial

from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.observer_protocol import NAME, NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.steps.settings import create_accessor
from meshkit.services.exports.manifests import create_object
from meshkit.services.expose.credentials import create_secret_data, derive_token
from meshkit.services.expose.planning.objects import is_current

SECRET = Ref("Secret", NAME, NAMESPACE)
DESCRIPTION = "meshkit: observer"
RULES = """
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" intentions = "read" }
"""


def write_token(context: Context) -> None:
    """Create the token if it is missing, and delete those from before a rotation."""
    consul = context.consul(context.federation.primary.name)
    token = derive_token(context, NAME)
    accessor = create_accessor(token)
    if consul.policy_rules([NAME]).get(NAME) != RULES:
        consul.write_policy(NAME, RULES, DESCRIPTION)
    if not (consul.token(token) or {}).get("Policies"):
        consul.write_token(token, accessor, {"Description": DESCRIPTION, "Policies": [{"Name": NAME}], "Local": False})
    _delete_tokens(context, kept=accessor)


def write_secret(context: Context, dc: Datacenter) -> None:
    """Store the token and the trusted CAs in a cluster that has the observer's namespace."""
    kube = context.kube[dc.name]
    wanted = create_object("Secret", NAME, NAMESPACE, data=create_secret_data(context, dc, NAME))
    if not is_current(wanted, kube.get(SECRET)) and kube.get(Ref("Namespace", NAMESPACE)):
        kube.apply(wanted)


def revoke(context: Context) -> None:
    """Delete the token and its policy."""
    _delete_tokens(context, kept="")
    context.consul(context.federation.primary.name).delete_policy(NAME)


def _delete_tokens(context: Context, kept: str) -> None:
    consul = context.consul(context.federation.primary.name)
    for token in consul.tokens():
        if token.get("Description") == DESCRIPTION and token["AccessorID"] != kept:
            consul.delete_token(token["AccessorID"])


def _renew(context: Context) -> None:
    write_token(context)
    context.each(partial(write_secret, context))


RENEW = Step(
    name="observers",
    result="updated the Secrets of the observers",
    plan=lambda _: (Change("update", "Secrets of the observers"),),
    act=_renew,
    expected_s=2,
)
"""A step for rotations. Observers read their Secret when they need it, so they need no restart."""
