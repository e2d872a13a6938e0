"""Test each method of the protocols through the wrappers, so that a new method can't bypass them."""

import inspect
from contextlib import ExitStack
from unittest.mock import Mock, create_autospec

import pytest

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.federation_state import LostNode
from meshkit.clusters.backends.client_protocols import Consul, Helm, Kube, Ref, is_read
from meshkit.clusters.wrappers import composition
from meshkit.clusters.wrappers.composition import GuardedKubes, Guards
from meshkit.clusters.wrappers.fallback_paths import NodeAwareKube
from meshkit.clusters.wrappers.wrapper_bases import HelmWrapper, KubeWrapper
from meshkit.clusters.wrappers.write_guards import LeasedConsul, LeasedHelm, LeasedKube

WRITES = {
    Kube: "create apply patch delete exec loopback_send forward",
    Helm: "repair install uninstall",
    Consul: "install_gossip_key use_gossip_key remove_gossip_key write_config_entry delete_config_entry write_policy "
    "write_token delete_token delete_auth_method use_agent_token write_mesh_ca_settings leaf force_leave reload "
    "delete_policy restore_snapshot register deregister_node transfer_leadership close_acl_bootstrap",
}
LEASED = {Kube: LeasedKube, Helm: LeasedHelm, Consul: LeasedConsul}
PASSING = {Kube: KubeWrapper, Helm: HelmWrapper, Consul: lambda inner: LeasedConsul(inner, Mock())}


def list_methods(protocol):
    return [name for name, value in vars(protocol).items() if inspect.isfunction(value) and not name.startswith("_")]


def create_arguments(protocol, name):
    """Return another object for each parameter of a method."""
    _, *parameters = inspect.signature(getattr(protocol, name)).parameters
    return {parameter: Mock(name=parameter) for parameter in parameters}


def refuse():
    raise MeshkitError("another run holds the lease")


METHODS = [
    pytest.param(protocol, name, id=f"{protocol.__name__}.{name}")
    for protocol in WRITES
    for name in list_methods(protocol)
]


@pytest.mark.parametrize("protocol", WRITES)
def test_all_other_methods_are_marked_as_reads(protocol):
    assert {name for name in list_methods(protocol) if not is_read(protocol, name)} == set(WRITES[protocol].split())


@pytest.mark.parametrize(("protocol", "name"), METHODS)
def test_wrapper_passes_arguments_and_result(protocol, name):
    inner = create_autospec(protocol, instance=True)
    arguments = create_arguments(protocol, name)

    result = getattr(PASSING[protocol](inner), name)(**arguments)

    getattr(inner, name).assert_called_once_with(**arguments)
    if inspect.signature(getattr(protocol, name)).return_annotation != "None":
        assert result is getattr(inner, name).return_value


@pytest.mark.parametrize(("protocol", "name"), METHODS)
def test_only_writes_need_lease(protocol, name):
    inner = Mock()
    method = getattr(LEASED[protocol](inner, refuse), name)
    if is_read(protocol, name):
        method(**create_arguments(protocol, name))
        assert len(inner.mock_calls) == 1
    else:
        with pytest.raises(MeshkitError, match="holds the lease"):
            method(**create_arguments(protocol, name))
        assert inner.mock_calls == []


@pytest.mark.parametrize("name", [name for name in list_methods(Helm) if "confirm" in create_arguments(Helm, name)])
def test_helm_checks_lease_again_before_its_change(name):
    inner = Mock()
    require = Mock()
    arguments = create_arguments(Helm, name)
    getattr(LeasedHelm(inner, require), name)(**arguments)

    getattr(inner, name).call_args.kwargs["confirm"]()

    assert require.call_count == 2
    arguments["confirm"].assert_called_once_with()


@pytest.mark.parametrize("name", [name for name in list_methods(Kube) if "pod" in create_arguments(Kube, name)])
def test_no_method_connects_to_pod_on_lost_node(name):
    inner = Mock(context="aks")
    method = getattr(NodeAwareKube(inner, Mock(find_node=lambda *_: LostNode("aks-2"))), name)
    if name in ("logs", "history"):
        assert method(**create_arguments(Kube, name)) == ""
    else:
        with pytest.raises(UnreachableError, match="aks-2 doesn't respond"):
            method(**create_arguments(Kube, name))
    assert inner.mock_calls == []


@pytest.mark.parametrize("order", [(refuse, Mock()), (Mock(), refuse)], ids=["first", "second"])
def test_further_guards_keep_each_lease(order):
    inner = Mock()
    clients = {"aks": inner}
    for require in order:
        clients = GuardedKubes(clients, Guards(leases=(require,)))

    with pytest.raises(MeshkitError, match="holds the lease"):
        GuardedKubes(clients, Guards())["aks"].delete(Ref("ConfigMap", "settings", "shop"))
    inner.delete.assert_not_called()


def test_consul_connects_again_for_the_request_after_an_error():
    broken = Mock(leader=Mock(side_effect=UnreachableError("lost")))
    clients = iter([broken, Mock(leader=lambda: "10.0.0.1:8300")])
    closed = []

    def connect(stack):
        client = next(clients)
        stack.callback(closed.append, client)
        return client

    with ExitStack() as stack:
        consul = composition.connect_on_use(connect, stack)
        with pytest.raises(UnreachableError):
            consul.leader()
        assert closed == [broken]
        assert consul.leader() == "10.0.0.1:8300"
    assert len(closed) == 2
