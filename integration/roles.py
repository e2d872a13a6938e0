"""Use the lab with the shipped roles, which ``meshkit federate --observer`` installs."""

import json
from dataclasses import replace

import yaml

from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.observer_protocol import NAMESPACE, ON_CALL, TEAM

RBAC = "rbac.authorization.k8s.io"


def use_on_call(lab, folder):
    """Bind the on-call role in all clusters. Return the lab for such a user, with an empty state directory."""
    group = "on-call"
    _apply(lab, _bind(group, "ClusterRole", ON_CALL, ""), _bind(group, "Role", ON_CALL, NAMESPACE))
    return log_in(lab, group, folder)


def use_team(lab, namespace, folder):
    """Bind the team's role for a namespace that all clusters have. Return the lab like ``use_on_call``."""
    group = f"team-{namespace}"
    shared = ["consul", NAMESPACE]
    if lab.kubectl(lab.names[0], "get", "namespace", SHARED_NAMESPACE, "--ignore-not-found"):
        shared.append(SHARED_NAMESPACE)
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": TEAM, "namespace": namespace}}
    bindings = [_bind(group, "Role", TEAM, each) for each in shared]
    _apply(lab, account, _bind(group, "ClusterRole", TEAM, namespace), *bindings)
    return log_in(lab, group, folder)


def log_in(lab, group, folder):
    """Return the lab for a member of a group. The API servers check only that member's rights."""
    config = yaml.safe_load(lab.kubectl(lab.names[0], "config", "view", "--flatten"))
    for each in config["users"]:
        each["user"] |= {"as": f"{group}-member", "as-groups": [group]}
    path = folder / f"{group}.kubeconfig"
    path.touch(0o600)
    path.write_text(json.dumps(config))
    return replace(lab, kubeconfig=path, state=folder / f"{group}-state")


def _bind(group, kind, role, namespace):
    return {
        "apiVersion": f"{RBAC}/v1",
        "kind": "RoleBinding" if namespace else "ClusterRoleBinding",
        "metadata": {"name": group, "namespace": namespace},
        "roleRef": {"apiGroup": RBAC, "kind": kind, "name": role},
        "subjects": [{"apiGroup": RBAC, "kind": "Group", "name": group}],
    }


def _apply(lab, *manifests):
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
    for name in lab.names:
        lab.kubectl(name, "apply", "--server-side", "-f-", text=text)
