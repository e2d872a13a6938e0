"""List the data that Helm deletes when it upgrades the Consul chart, such as a CRD that the chart no longer has."""

from __future__ import annotations

from meshkit.base.model.changes import Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.protected_objects import ProtectedObjects
from meshkit.mesh.consul.common_values import PLACEHOLDER_ADDRESS
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import releases


def list_deletions(context: Context) -> list[Deletion]:
    """Return what the upgrade to the context's desired state deletes.

    Skip clusters with errors, which the command's steps report. No deletion is allowed in these clusters.
    """
    chart = get_chart(context.federation)
    if not chart.has_crds or context.federation.gitops:
        return []
    known, _ = context.try_each(lambda dc: releases.get_gateway_address(context, dc))
    addresses = {dc.name: known.get(dc.name) or PLACEHOLDER_ADDRESS for dc in context.clusters}

    def find(dc: Datacenter) -> list[Deletion]:
        protected = ProtectedObjects(dc.name, context.kube[dc.name])
        removable = protected.list_removable(CONSUL_RELEASE, dc.namespace)
        if not removable:
            return []
        helm = context.helm(dc.name)
        chart.source.download(context, dc)
        wanted = releases.create_consul_spec(context, dc, addresses)
        change = releases.find_change(context, dc, wanted)
        if change is None or change.action == "create":
            return []
        rendered = helm.template(wanted.name, dc.namespace, wanted.chart, wanted.values)
        return protected.find_for_upgrade(CONSUL_RELEASE, removable, rendered)

    found, _ = context.try_each(find, [dc for dc in context.clusters if dc.name in known])
    return [each for listed in found.values() for each in listed]
