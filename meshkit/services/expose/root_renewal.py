"""Follow the proxies through a rotation of the mesh CA.

Proxies refuse the old roots only after all of them have a certificate from the new root, so that no request fails.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.shared_state import read_secrets
from meshkit.services.expose import namespaces, proxy_status
from meshkit.services.expose.pod.status_page import Trust
from meshkit.services.expose.proxy_config import find_places

TASK = "proxies"
HINT = "find out why the proxy can't read from Consul, then run the command again: meshkit check"


def _wait(context: Context, is_done: Callable[[Trust], bool], missing: str) -> set[str]:
    """Wait for all ready proxies. Return the namespaces whose proxies are too old to report their trust."""
    places = namespaces.list_present(context, find_places(context.federation.all_exposures))
    outdated = set()

    def pending() -> str:
        statuses, errors = proxy_status.read_places(context, [each for each in places if each not in context.skipped])
        for place, pods in statuses.items():
            for pod, status in pods.items():
                if "trust" not in status:
                    outdated.add(str(place))
                elif status["unapplied"] or not is_done(status["trust"]):
                    return f"{place}: pod {pod} {missing}"
        return next((f"{place}: {error.text}" for place, error in errors.items()), "")

    context.wait(TASK, context.federation.name, pending, hint=HINT)
    return outdated


def _has_certificate(root: str, trust: Trust) -> bool:
    return trust["issuer"] == root


def _wait_for_certificates(context: Context) -> None:
    root = mesh_ca.get_active_root(context, context.federation.primary.name)["ID"]
    _wait(context, partial(_has_certificate, root), "has no new certificate yet")


def _wait_for_refusal(context: Context) -> None:
    revoked = read_secrets(context).revoked_roots.keys()
    outdated = _wait(context, lambda trust: not revoked & trust["roots"], "still trusts an old root CA")
    for place in sorted(outdated):
        context.observe(Note("these proxies trust the old root CAs until you update them: meshkit federate", place))


CERTIFICATES = Step(
    TASK,
    "renewed the certificates of the exposures' proxies",
    lambda _: (Change("replace", "certificates of the exposures' proxies"),),
    _wait_for_certificates,
    expected_s=20,
)
REFUSAL = Step(
    "refusal",
    "the exposures' proxies refuse the old root CAs",
    lambda _: (Change("verify", "that the exposures' proxies refuse the old root CAs"),),
    _wait_for_refusal,
    expected_s=3,
    describe_gaps=namespaces.describe_skipped,
)
