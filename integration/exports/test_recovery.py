"""Recover the primary of a federation that has ServiceExports."""

import pytest
from exports.teams import get_host
from expose import apps
from federation.mesh import wait_for
from lab_clusters import STRICT

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def test_recovered_primary_imports_again_and_its_lost_exports_end(team, exporting, tmp_path):
    team.export(team.near, "lost")
    team.export(team.far, "backend")
    team.wait_for_answer(get_host("lost"), team.near, cluster=team.far)
    backup = str(tmp_path / "mesh.backup")
    (tmp_path / "passphrase").write_text("correct horse battery staple")
    passphrase = f"--ca-passphrase-file={tmp_path / 'passphrase'}"
    exporting.meshkit("backup", backup, passphrase)
    exporting.meshkit("lab", "down", team.near)
    exporting.meshkit("lab", "up", team.near, *STRICT)

    exporting.meshkit("recover", team.near, "--context", team.near, "--backup", backup, "--yes", passphrase)

    exporting.meshkit("lab", "load", str(apps.build_image()), f"--cluster={team.near}")
    team.install_in(team.near)
    team.wait_for_answer(get_host("backend"), team.far)
    wait_for(lambda: team.list_imports(team.far).keys() == {"shop/backend"}, "the end of the lost export")
    exporting.wait_until_healthy()
