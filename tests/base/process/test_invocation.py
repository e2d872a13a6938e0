"""Test that commands in hints get the options that select the federation and the kubeconfig."""

from __future__ import annotations

import pytest

from meshkit.base.process import invocation


@pytest.mark.parametrize(
    ("hint", "expected"),
    [
        ("allow it: meshkit allow a b", "allow it: meshkit allow @ a b"),
        (
            "restore it with meshkit federate, then: meshkit check",
            "restore it with meshkit federate @, then: meshkit check @",
        ),
        ("next: meshkit status; meshkit dns enable", "next: meshkit status @; meshkit dns enable @"),
        ("ask: meshkit consul --datacenter eks -- members", "ask: meshkit consul @ --datacenter eks -- members"),
        ("repair it: true && meshkit federate", "repair it: true && meshkit federate @"),
        ("run meshkit failover delete web", "run meshkit failover delete @ web"),
        ("replace it: meshkit probe schedule -f p.yaml", "replace it: meshkit probe schedule @ -f p.yaml"),
        ("then run: meshkit federate -f mesh.yaml", None),
        ("remove it: meshkit leave --federation other eks", None),
        ("restore it: meshkit restore FILE", None),
        ("use a file that meshkit backup created", None),
        ("start it: meshkit lab up aks", None),
    ],
)
def test_complete_adds_federation_once(hint: str, expected: str | None) -> None:
    invocation.get().federation = "prod"

    assert invocation.complete_hint(invocation.complete_hint(hint)) == (expected or hint).replace(
        "@", "--federation prod"
    )


def test_complete_adds_quoted_kubeconfig_once() -> None:
    invocation.get().kubeconfig = "my config"
    hint = "run meshkit@ check, helm@ --kube-context a list or: kubectl@ --context a get nodes"

    assert invocation.complete_hint(invocation.complete_hint(hint.replace("@", ""))) == hint.replace(
        "@", " --kubeconfig 'my config'"
    )


def test_complete_keeps_hint_without_selection() -> None:
    assert invocation.complete_hint("run: meshkit check") == "run: meshkit check"
