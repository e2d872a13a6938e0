"""Test which files of a chart's folder cause an upgrade."""

from meshkit.deploy.helm_releases import compute_digest


def test_digest_ignores_files_of_finder(tmp_path):
    (tmp_path / "Chart.yaml").write_text("name: web")
    before = compute_digest(tmp_path)

    (tmp_path / ".DS_Store").write_text("window positions")

    assert compute_digest(tmp_path) == before
