"""Provide contract tests for implementations of ``base.Helm``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Helm, InstalledChart

NAME = "mesh-probe"
Probe = tuple[Path, dict[str, Any]]


class HelmContract:
    """Contract tests for Helm clients.

    Subclasses provide the fixtures ``helm``, ``namespace``, ``probe`` (chart and values) and ``leave``. ``leave`` sets
    a release's status, as an interrupted helm would. With ``foreign``, another program than meshkit started this helm.
    """

    def test_missing_release_is_none(self, helm: Helm, namespace: str) -> None:
        assert helm.release(NAME, namespace) is None
        assert helm.chart(NAME, namespace) is None
        assert helm.values(NAME, namespace) == {}

    def test_chart_and_values_return_installed_ones(self, helm: Helm, namespace: str, probe: Probe) -> None:
        chart, values = probe
        helm.install(NAME, namespace, chart, values, "meshkit one")
        described = yaml.safe_load((chart / "Chart.yaml").read_text())
        found = helm.chart(NAME, namespace)
        assert found == InstalledChart("mesh-probe", described["version"], described.get("appVersion", ""))
        assert helm.values(NAME, namespace) == values
        helm.uninstall(NAME, namespace)
        assert helm.values(NAME, namespace) == {}

    def test_template_does_not_install(self, helm: Helm, namespace: str, probe: Probe) -> None:
        found = {m["kind"]: m["metadata"]["name"] for m in helm.template(NAME, namespace, *probe)}
        assert found["Deployment"] == NAME
        assert helm.release(NAME, namespace) is None

    def test_install_creates_first_revision(self, helm: Helm, namespace: str, probe: Probe) -> None:
        helm.install(NAME, namespace, *probe, "meshkit one")
        release = helm.release(NAME, namespace)
        assert release is not None
        assert (release.status, release.revision, release.description) == ("deployed", 1, "meshkit one")

    def test_install_upgrades_existing_release(self, helm: Helm, namespace: str, probe: Probe) -> None:
        helm.install(NAME, namespace, *probe, "meshkit one")
        helm.install(NAME, namespace, *probe, "meshkit two")
        release = helm.release(NAME, namespace)
        assert release is not None
        assert (release.status, release.revision, release.description) == ("deployed", 2, "meshkit two")

    def test_uninstall_can_be_repeated(self, helm: Helm, namespace: str, probe: Probe) -> None:
        helm.install(NAME, namespace, *probe, "meshkit one")
        helm.uninstall(NAME, namespace)
        assert helm.release(NAME, namespace) is None
        helm.uninstall(NAME, namespace)
        helm.install(NAME, namespace, *probe, "meshkit one")
        helm.uninstall(NAME, namespace, hooks=False)
        assert helm.release(NAME, namespace) is None

    def test_repair_keeps_deployed_release(self, helm: Helm, namespace: str, probe: Probe) -> None:
        helm.repair(NAME, namespace)
        assert helm.release(NAME, namespace) is None
        helm.install(NAME, namespace, *probe, "meshkit one")
        helm.repair(NAME, namespace)
        release = helm.release(NAME, namespace)
        assert release is not None
        assert (release.status, release.revision, release.description) == ("deployed", 1, "meshkit one")

    def test_install_fails_without_chart(self, helm: Helm, namespace: str, tmp_path: Path) -> None:
        with pytest.raises(MeshkitError, match="no-such-chart"):
            helm.install(NAME, namespace, tmp_path / "no-such-chart", {}, "meshkit one")
        assert helm.release(NAME, namespace) is None

    def test_install_does_not_create_namespace(self, helm: Helm, namespace: str, probe: Probe) -> None:
        with pytest.raises(MeshkitError, match="namespaces"):
            helm.install(NAME, f"{namespace}-missing", *probe, "meshkit one")

    @pytest.mark.parametrize("status", ["pending-install", "pending-upgrade", "failed"])
    def test_repair_recovers_pending_release(
        self, helm: Helm, namespace: str, probe: Probe, status: str, leave: Any
    ) -> None:
        helm.install(NAME, namespace, *probe, "meshkit one")
        helm.install(NAME, namespace, *probe, "meshkit two")
        leave(NAME, namespace, status)
        found = helm.release(NAME, namespace)
        assert found is not None
        assert found.status == status
        helm.install(NAME, namespace, *probe, "meshkit three")
        release = helm.release(NAME, namespace)
        assert release is not None
        assert (release.status, release.description) == ("deployed", "meshkit three")

    @pytest.mark.parametrize("status", ["pending-install", "pending-upgrade"])
    def test_install_does_not_interrupt_another_program(
        self, helm: Helm, namespace: str, probe: Probe, status: str, leave: Any
    ) -> None:
        helm.install(NAME, namespace, *probe, "meshkit one")
        leave(NAME, namespace, status, foreign=True)
        with pytest.raises(MeshkitError, match="another program is changing Helm release mesh-probe"):
            helm.install(NAME, namespace, *probe, "meshkit two")
        release = helm.release(NAME, namespace)
        assert release is not None
        assert release.status == status
