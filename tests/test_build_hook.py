"""Test the hook that copies the libraries for pods. integration/pods builds whole wheels."""

from importlib import metadata

import build_hook
import pytest


@pytest.mark.parametrize(
    ("requirement", "problem"), [("h2==0.1", "but found version"), ("no-such-library==1", "which is not installed")]
)
def test_build_refuses_other_version(requirement, problem):
    with pytest.raises(SystemExit, match=f"the build needs {requirement}, {problem}.*\nhint: "):
        build_hook.find_library(requirement)


def test_build_refuses_library_without_license(tmp_path):
    (tmp_path / "METADATA").write_text("Name: small\nVersion: 1\n")

    with pytest.raises(SystemExit, match="small has no license file"):
        build_hook.find_license(metadata.Distribution.at(tmp_path))
