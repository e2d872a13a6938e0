"""Name and delete the objects of the network test, also those of a killed run.

The light chart needs this part of the test too, because the killed run may have used the official chart.
"""

from __future__ import annotations

from contextlib import suppress

from meshkit.base.errors import ForbiddenError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import NETWORK_TEST
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.context import Context

# The Jobs that replace the injector and the primary's servers in the test.
LISTENER = f"{NETWORK_TEST}-injector"
CLIENT = f"{NETWORK_TEST}-server"

WEBHOOK_KIND = "ValidatingWebhookConfiguration"
WEBHOOK = Ref(WEBHOOK_KIND, NETWORK_TEST)


def find_new(context: Context) -> list[Datacenter]:
    """Return the datacenters without a mesh probe. meshkit installs the probe only after Consul's injector works."""
    return context.select(lambda dc: not mesh_components.has_probe(context, dc))


def plan(context: Context) -> tuple[Change, ...]:
    """Return the webhooks that killed runs have left."""
    return tuple(Change("delete", str(WEBHOOK), dc.name, "left by an interrupted run") for dc in _find_left(context))


def act(context: Context) -> None:
    """Delete the objects that killed runs have left."""
    context.each(lambda dc: delete(context, dc), _find_left(context))


def _find_left(context: Context) -> list[Datacenter]:
    """Return the datacenters that have the webhook of a killed run. That run may have used the other chart."""

    def has_webhook(dc: Datacenter) -> bool:
        try:
            return context.kube[dc.name].get(WEBHOOK) is not None
        except ForbiddenError:  # the light chart doesn't need this permission
            return False

    return context.select(has_webhook, find_new(context))


def delete(context: Context, dc: Datacenter) -> None:
    """Delete the test's objects. The webhook is last, so that the next run notices an interruption."""
    for kind, name in (("Service", NETWORK_TEST), ("Job", LISTENER), ("Job", CLIENT)):
        with suppress(ForbiddenError):
            context.kube[dc.name].delete(Ref(kind, name, dc.namespace))
    with suppress(ForbiddenError):
        context.kube[dc.name].delete(WEBHOOK)
