"""Test that meshkit can adopt a federation that was created without meshkit."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from hashicorp import byhand
from hashicorp.pair import NAMESPACE, PRIMARY, Official, wait_for

from meshkit.mesh.consul.consul_names import INJECTOR
from meshkit.mesh.pki.authority import CERTIFICATE_END, Authority

pytestmark = [pytest.mark.official, pytest.mark.slow]

CA_KEY = "consul-ca-key"
PORT = 8444
"""Port of the existing gateways.

Other load balancers have other ports, because all load balancers of a lab cluster share one address.
"""


@pytest.fixture
def installed(official: Official) -> Iterator[Authority]:
    """Federate by hand and return the CA. The CA key is in neither cluster."""
    ca = byhand.authority()
    try:
        byhand.federate(official, ca, PORT)
        yield ca
    finally:
        official.meshkit("destroy", "--yes", check=False)
        byhand.remove(official)


def test_adopt_requires_ca_key_and_keeps_chart_defaults(official: Official, installed: Authority) -> None:
    words = ("federate", "--adopt", *official.names, *official.has.chart_options, "--yes")
    refused = official.meshkit(*words, check=False)
    assert refused.returncode == 1, refused.stderr
    assert CA_KEY in refused.stderr
    _, _, key = installed.dump(None).partition(CERTIFICATE_END)
    body = {"metadata": {"name": CA_KEY}, "stringData": {"tls.key": key.decode().lstrip()}}
    document = json.dumps({"apiVersion": "v1", "kind": "Secret"} | body)
    official.kubectl(official.contexts[PRIMARY], "-n", NAMESPACE, "apply", "-f", "-", text=document)

    official.meshkit(*words)
    official.kubectl(official.contexts[PRIMARY], "-n", NAMESPACE, "delete", "secret", CA_KEY)
    for context in official.names:
        assert official.get(context, "-n", NAMESPACE, "service", byhand.GATEWAY)["spec"]["type"] == "LoadBalancer"
        injector = official.get(context, "-n", NAMESPACE, "deployment", INJECTOR)
        assert "-default-enable-transparent-proxy=true" in json.dumps(injector["spec"])
    # The replaced servers left without a shutdown delay, so Serf marks their successors as failed for a while.
    wait_for(lambda: official.failed_checks() == [], "every check to pass")
    official.see_each_other(official.secret(official.contexts[PRIMARY], byhand.BOOTSTRAP, "token"))
    assert official.changes_again() == []
