"""Provide fixtures that change the shared federation and restore it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from federation.mesh import NAME, SETTLED_S, Mesh, wait_for
from lab_clusters import Lab

from meshkit.base.events import ignore
from meshkit.mesh.federation import consul_connections, secret_reload
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import certificate_step
from meshkit.mesh.pki import certs

VALIDITY = timedelta(seconds=5)
"""Lifetime of a certificate that expires during a test. Servers load the certificate even after that time."""


@pytest.fixture
def restored(federated: Mesh) -> Iterator[Mesh]:
    """Return a federation that the test may break.

    After the test, federate again and check that the CA and all keys are unchanged.
    """
    before = federated.identity()
    yield federated
    federated.federate()
    assert federated.identity() == before


@pytest.fixture
def without_intentions(federated: Mesh) -> Iterator[Mesh]:
    """Return a federation without intentions between the probes, before and after the test."""
    _forget_intentions(federated)
    yield federated
    _forget_intentions(federated)


@pytest.fixture
def other_machine(federated: Mesh, tmp_path: Path) -> Mesh:
    """Return the federation for a machine without a state directory."""
    return federated.elsewhere(tmp_path / "state")


@pytest.fixture
def expire_certificate(monkeypatch: pytest.MonkeyPatch) -> Callable[[Mesh, str], None]:
    """Return a function that makes the certificate of a datacenter's servers expire."""

    def expire(mesh: Mesh, datacenter: str) -> None:
        monkeypatch.setenv("KUBECONFIG", str(mesh.lab.kubeconfig))
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.lab.state))
        state = State(NAME)
        identity = state.identity()
        assert identity
        (chosen,) = (dc for dc in identity.federation.datacenters if dc.name == datacenter)
        with consul_connections.connect(identity.federation, state, ignore, SETTLED_S) as context:
            load = certs.load_profile
            with monkeypatch.context() as patch:
                patch.setattr(certs, "load_profile", lambda name: replace(load(name), validity=VALIDITY, future=0))
                end = certificate_step.read_time(context) + VALIDITY
                certificate_step.replace_certificate(context, chosen, end - VALIDITY)
            secret_reload.reload_servers(context, "test", chosen)
            wait_for(lambda: certificate_step.read_time(context) > end, "the certificate's expiry")

    return expire


@pytest.fixture
def cleanup(lab: Lab) -> Iterator[list[tuple[str, ...]]]:
    """Return a list of objects to delete after the test, in reverse order.

    Each entry contains a context and the arguments of ``kubectl delete``.
    """
    made: list[tuple[str, ...]] = []
    yield made
    for context, *arguments in reversed(made):
        lab.kubectl(context, "delete", *arguments, "--ignore-not-found", "--wait=false")


def _forget_intentions(mesh: Mesh) -> None:
    for source, destination, _ in mesh.intentions():
        if (source, destination) != ("*", "*"):
            mesh.meshkit("intentions", "delete", source, destination)
