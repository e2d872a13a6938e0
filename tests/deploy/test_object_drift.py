"""Test which zeros of a chart count as settings."""

import pytest

from meshkit.deploy.object_drift import restore


@pytest.mark.parametrize(
    ("wanted", "live"),
    [
        ({"nodePort": 0}, {"nodePort": 30053}),
        ({"healthCheckNodePort": 0}, {"healthCheckNodePort": 30054}),
        ({"port": 53, "targetPort": 0}, {"port": 53, "targetPort": 53}),
        ({"probe": {"periodSeconds": 0, "initialDelaySeconds": 0}}, {"probe": {"periodSeconds": 10}}),
        ({"hostNetwork": False}, {}),
        ({"mounts": [{"name": "a", "readOnly": False}]}, {"mounts": [{"name": "a"}]}),
    ],
)
def test_zero_that_server_fills_in_or_omits_is_kept(wanted, live):
    assert restore(wanted, live, None) == live


@pytest.mark.parametrize(
    ("wanted", "live"),
    [
        ({"replicas": 0}, {"replicas": 2}),
        ({"runAsUser": 0}, {"runAsUser": 1000}),
        ({"allowPrivilegeEscalation": False}, {}),
        ({"nodePort": 30001}, {"nodePort": 30053}),
    ],
)
def test_setting_is_restored(wanted, live):
    assert restore(wanted, live, None) == wanted


@pytest.mark.parametrize(("name", "zero", "value"), [("periodSeconds", 0, 60), ("hostNetwork", False, True)])
def test_edit_of_unset_field_is_removed(name, zero, value):
    assert restore({name: zero}, {name: value}, {f"f:{name}": {}}) == {}
