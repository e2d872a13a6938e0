"""Test the entry for the zone ``consul`` in the formats of CoreDNS, kube-dns and OpenShift."""

from __future__ import annotations

import json

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.mesh.federation.dns.dns_zones import edit_corefile, edit_servers, edit_stub_domains, is_forwarded

KUBEADM = """.:53 {
    errors
    health {
       lameduck 5s
    }
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa {
       pods insecure
       fallthrough in-addr.arpa ip6.arpa
       ttl 30
    }
    prometheus :9153
    forward . /etc/resolv.conf {
       max_concurrent 1000
    }
    cache 30 {
       disable success cluster.local
       disable denial cluster.local
    }
    loop
    reload
    loadbalance
}
"""
EKS = KUBEADM.replace("       max_concurrent 1000\n", "").replace("resolv.conf {\n    }", "resolv.conf")
AKS = KUBEADM.removesuffix("}\n") + "    import custom/*.override\n}\nimport custom/*.server\n"
K3S = AKS.replace("custom/", "/etc/coredns/custom/").replace(
    "    prometheus", "    hosts /etc/coredns/NodeHosts {\n      ttl 60\n      fallthrough\n    }\n    prometheus"
)
COREFILES = {
    "kubeadm": KUBEADM,
    "eks": EKS,
    "aks": AKS,
    "k3s": K3S,
    "no final newline": KUBEADM.rstrip(),
    "Windows": "\ufeff" + KUBEADM.replace("\n", "\r\n"),
    "no braces": ".:53\nerrors\nforward . /etc/resolv.conf",
    "blank lines": f"\n\n# ours\n(snippet) {{\n  errors\n}}\n{KUBEADM}\n\n",
    "other zones": f'{KUBEADM}corp.example:53 {{\n    forward . "10.0.0.2" # not }} consul {{\n}}\n',
    "empty": "",
}


@pytest.mark.parametrize("original", COREFILES.values(), ids=COREFILES)
def test_corefile_is_restored_byte_for_byte(original: str) -> None:
    edited = edit_corefile(original, "10.43.0.9", original)

    assert edited
    assert "\n    forward . 10.43.0.9 {\n        force_tcp\n    }\n" in edited
    assert original.removeprefix("\ufeff") in edited
    assert edit_corefile(edited, "10.43.0.9", edited) == edited
    assert edit_corefile(edit_corefile(edited, "10.43.0.10", edited), "10.43.0.9", edited) == edited
    assert (edit_corefile(edited, "", edited) or "") == original


def test_byte_order_mark_stays_first() -> None:
    edited = edit_corefile(COREFILES["Windows"], "10.43.0.9", "")
    assert edited
    assert edited.rindex("\ufeff") == 0


@pytest.mark.parametrize(
    ("corefile", "head"),
    [
        (KUBEADM, "consul:53 {"),
        (KUBEADM.replace(".:53", ". {"), "consul {"),
        (KUBEADM.replace(".:53", "cluster.local:8053, .:8053"), "consul:8053 {"),
        ("# was .:5353\n.:{$PORT} {\n}\n", "consul:{$PORT} {"),
        ("\ufeff.:1053 {\n}\n", "consul:1053 {"),
    ],
)
def test_block_uses_port_of_root_zone(corefile: str, head: str) -> None:
    assert head in (edit_corefile(None, "10.43.0.9", corefile) or "").splitlines()


@pytest.mark.parametrize("comment", ["# BEGIN meshkit", "# END meshkit"])
def test_damaged_markers_are_an_error(comment: str) -> None:
    edited = edit_corefile(KUBEADM, "10.43.0.9", KUBEADM)
    assert edited
    with pytest.raises(MeshkitError, match="only one of the comments"):
        edit_corefile(edited.replace(comment, "#"), "", "")


@pytest.mark.parametrize("original", [None, "{}", '{"a.example": ["10.0.0.2"]}\n', '{\n  "a": ["10.0.0.2"]\n}'])
def test_stub_domains_are_restored_byte_for_byte(original: str | None) -> None:
    edited = edit_stub_domains(original, "10.43.0.9", "")

    assert edited
    assert json.loads(edited) == json.loads(original or "{}") | {"consul": ["10.43.0.9"]}
    assert edit_stub_domains(edited, "10.43.0.9", "") == edited
    assert edit_stub_domains(edited, "", "") == original


def test_invalid_stub_domains_are_an_error() -> None:
    with pytest.raises(MeshkitError, match="not valid JSON"):
        edit_stub_domains('{"a.example": [10.0.0.2]}', "10.43.0.9", "")


@pytest.mark.parametrize("original", [None, [{"name": "corp", "zones": ["corp.example"], "forwardPlugin": {}}]])
def test_servers_of_openshift_are_restored(original: list[dict[str, object]] | None) -> None:
    edited = edit_servers(original, "10.43.0.9", "")

    assert edited
    edited[-1]["forwardPlugin"]["policy"] = "Random"  # a default of the API
    assert is_forwarded(edited)
    assert edit_servers(edited, "10.43.0.9", "") == edited
    assert edit_servers(edited, "10.43.0.10", "") != edited
    assert edit_servers(edited, "", "") == original


@pytest.mark.parametrize("original", COREFILES.values(), ids=COREFILES)
def test_corefiles_without_the_zone(original: str) -> None:
    assert not is_forwarded(original)
    assert is_forwarded(edit_corefile(original, "10.43.0.9", original))


@pytest.mark.parametrize(
    "text",
    [
        "consul:53 {\n}\n",
        "Consul. {\n}\n",
        "consul,\nexample.com {\n}\n",
        "dns://consul:53 example.com {\n}\n",
        "consul\nforward . 10.43.0.53\n",
        ".:53 {\n    forward consul 10.43.0.53\n}\n",
        '{"consul": ["10.43.0.53"]}',
    ],
)
def test_zone_of_users_is_found(text: str) -> None:
    assert is_forwarded(text)


@pytest.mark.parametrize(
    "text",
    [
        "consul.example:53 {\n}\n",
        "dc1.consul:53 {\n}\n",
        ".:53 {\n    hosts {\n        10.0.0.2 consul\n    }\n}\n",
        ".:53 { # consul {\n}\n",
        ".:53\nrewrite name consul consul.example\n",
        '{"consul.example": ["10.43.0.53"]}',
    ],
)
def test_similar_zones_are_ignored(text: str) -> None:
    assert not is_forwarded(text)
