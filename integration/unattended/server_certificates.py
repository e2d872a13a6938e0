"""Give a lab federation's servers short certificates, so that years pass in minutes."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta

import pytest
from federation.mesh import NAME, SETTLED_S, Mesh

from meshkit.base.events import ignore
from meshkit.mesh.federation import consul_connections, secret_reload
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import certificate_step
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import OVERLAP


@contextmanager
def connect(mesh: Mesh) -> Iterator[Context]:
    """Open the federation in this process."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KUBECONFIG", str(mesh.lab.kubeconfig))
        patch.setenv("MESHKIT_STATE_DIR", str(mesh.lab.state))
        state = State(NAME)
        identity = state.identity()
        assert identity
        with consul_connections.connect(identity.federation, state, ignore, SETTLED_S) as context:
            yield context


def shorten(mesh: Mesh, *, lifetime_s: float, duration_s: float) -> None:
    """Rotate to certificates with this lifetime, which the keepers renew after each third of it for the duration.

    The kubelet needs up to 90 s to update a file, so use at least 240 s.
    """
    short = replace(
        certs.load_profile("server"),
        validity=timedelta(seconds=lifetime_s),
        skew=timedelta(seconds=2),
        future=math.ceil(duration_s / lifetime_s * OVERLAP) + 1,
    )
    with connect(mesh) as context, pytest.MonkeyPatch.context() as patch:
        patch.setattr(certs, "load_profile", lambda _: short)
        for datacenter in context.federation.datacenters:
            certificate_step.replace_certificate(context, datacenter, certificate_step.read_time(context))
            secret_reload.reload_servers(context, "test", datacenter)


def read_served(mesh: Mesh, datacenter: str) -> certs.CertificateInfo:
    """Return the certificate that a datacenter's first server presents. Raise MeshkitError if it is unreachable."""
    with connect(mesh) as context:
        return certs.inspect(context.server(datacenter, "consul-server-0").certificate())
