"""Report which exposures each namespace calls, so that an alert notices proxies that send no metrics."""

from __future__ import annotations

import json

from meshkit.base.errors import MeshkitError
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.pod.config_map_client import ConfigMapClient

INDEX = "meshkit-proxies"
"""The ConfigMap in Consul's namespace that lists a cluster's namespaces with proxies."""

IMPORTS_KEY = "imports.json"
NAMESPACES_KEY = "config.json"
SELECTOR = "meshkit.dev/proxy=true"
INTERVAL_S = 10.0
SHARED_NAMESPACE = "meshkit-system"
"""The namespace of the proxies for exports, which the ConfigMap doesn't list."""


class ExpectedExposures:
    """The exposures that ``meshkit expose`` has stored. After an error, the last ones stay."""

    def __init__(self, api: ConfigMapClient, source: str) -> None:
        self._api = api
        self._source = source
        self._labels: list[Labels] = []
        self.with_proxies: list[str] = []
        """The namespaces that call or serve exposures, and that of the shared proxies."""

    def read(self) -> float:
        """Read the exposures, and return the seconds until the next call."""
        found = [each for each in self._api.all(SELECTOR) if each["metadata"]["name"] == INDEX]
        try:
            entries = json.loads(found[0]["data"].get(IMPORTS_KEY, "[]")) if found else []
            index = json.loads(found[0]["data"].get(NAMESPACES_KEY, "{}")) if found else {}
            self.with_proxies = list(map(str, dict(index).get("namespaces", ())))
            self._labels = [self._create_labels(str(each["namespace"]), str(each["exposure"])) for each in entries]
        except (ValueError, LookupError, TypeError) as error:
            raise MeshkitError(f"ConfigMap {INDEX} is damaged") from error
        return INTERVAL_S

    @property
    def namespaces(self) -> list[str]:
        """The namespaces that call exposures."""
        return sorted({dict(labels)["src_namespace"] for labels in self._labels})

    def is_called(self, namespace: str, exposure: str) -> bool:
        """Return whether the proxies of a namespace can have requests to an exposure or export."""
        return namespace == SHARED_NAMESPACE or self._create_labels(namespace, exposure) in self._labels

    def _create_labels(self, namespace: str, exposure: str) -> Labels:
        return ("src_cluster", self._source), ("src_namespace", namespace), ("exposure", exposure)

    def create_family(self) -> MetricFamily:
        """Return the metric."""
        text = "1 for each exposure that a namespace calls."
        return MetricFamily("meshkit_exposure_expected", "gauge", text, [(labels, 1) for labels in self._labels])
