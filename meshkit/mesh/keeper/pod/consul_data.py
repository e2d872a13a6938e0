"""Detect that the Consul servers have lost their data, for example together with their volumes."""

from __future__ import annotations

from collections.abc import Iterator
from http import HTTPStatus

from meshkit.base.pod.log import StatusError
from meshkit.base.pod.pod_consul import ConsulClient
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul import names
from meshkit.mesh.keeper.pod.settings import Settings
from meshkit.mesh.keeper.pod.tasks import create_gauge

UNKNOWN_TOKEN = "ACL not found"  # noqa: S105 - Consul's error message


class ConsulData:
    """Looks for two things that only commands and new pods write: the keeper's token, and the mesh probe's entry."""

    name = "consul-data"

    def __init__(self, settings: Settings, consul: ConsulClient) -> None:
        self._settings = settings
        self._consul = consul

    def run(self) -> Iterator[MetricFamily]:
        """Yield which data is missing. Only the primary can lose tokens, because secondaries replicate them again."""
        service = names.probe_service(self._settings.datacenter)
        try:
            entries = self._consul.request("GET", f"/v1/catalog/service/{service}")
        except StatusError as error:
            is_unknown = error.status == HTTPStatus.FORBIDDEN and UNKNOWN_TOKEN in str(error)
            if not is_unknown or self._settings.datacenter != self._settings.primary:
                raise
            yield _create_metric("tokens", is_missing=True)
        else:
            yield _create_metric("catalog", is_missing=not entries)


def _create_metric(data: str, *, is_missing: bool) -> MetricFamily:
    text = "1 if the primary lacks the keeper's token, or if the catalog lacks the mesh probe."
    return create_gauge("meshkit_keeper_consul_data_missing", text, int(is_missing), data=data)
