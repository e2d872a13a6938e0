"""Test the future server certificates, and the day that commands name."""

import json
from dataclasses import replace

import pytest

from cli.test_backup import lose_primary
from fakes import saved_federations
from fakes.federation import officially
from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mesh_manifests, runner, secret_reload, server_certificates
from meshkit.mesh.pki import certs

YEAR_S = 365 * 86400
FUTURE = Ref("Secret", consul_names.FUTURE_CERTS, "consul")
SERVER = Ref("Secret", consul_names.SERVER_CERT, "consul")
KEEPER = Ref("Deployment", consul_names.KEEPER, "consul")


@pytest.fixture
def mesh(world):
    saved_federations.federate(world)
    return world


def read_status(meshkit):
    status = json.loads(meshkit("status", "-o", "json").out)
    return status["deadline"]["at"][:10], {problem["code"] for problem in status["problems"]}


def read_keys(mesh):
    found = (server_certificates.read_future(mesh.clusters[dc.name], dc) for dc in mesh.federation.datacenters)
    return {key for series in found for _, key in series.pairs}


def let_years_pass(mesh, years):
    """Advance the clock, and install the certificates that the keepers would have installed."""
    mesh.clock.advance(years * YEAR_S)
    for dc in mesh.federation.datacenters:
        cluster = mesh.clusters[dc.name]
        current = server_certificates.read_future(cluster, dc).find_current(mesh.clock.now())
        cluster.apply(mesh_manifests.create_server_secret(dc, current))
        secret_reload.reload_servers(mesh.context(), "test", dc)


def lose_ca_key(mesh):
    (mesh.state.path / "authority.pem").write_text(mesh.state.ca_certificate())


@pytest.mark.parametrize("choose_chart", [replace, officially], ids=["light", "official"])
def test_federate_and_status_name_a_day_after_five_years(meshkit, world, choose_chart):
    world.federation = choose_chart(world.federation)
    runner.run(world.context())
    line = "expires on 2031-05-02; before that day, run: meshkit rotate certificates\n"
    assert line in meshkit("federate").out
    assert line in meshkit("status").out
    assert len(read_keys(world)) == 2 * 14


@pytest.mark.parametrize("deleted", [FUTURE, KEEPER], ids=str)
def test_stopped_renewal_moves_day_until_federate_repairs_it(meshkit, mesh, deleted):
    mesh.clusters["eks"].remove(deleted)
    assert read_status(meshkit) == ("2027-01-01", {"renewal_stopped"})
    assert meshkit("federate").code == 0
    assert read_status(meshkit) == ("2031-05-02", set())


def test_federate_starts_keeper_with_0_replicas(meshkit, mesh):
    mesh.clusters["eks"].patch(KEEPER, {"spec": {"replicas": 0}})
    assert "the keeper has 0 replicas" in meshkit("status").out
    assert meshkit("federate").code == 0
    assert read_status(meshkit) == ("2031-05-02", set())


def test_unreachable_cluster_leaves_day_unknown(meshkit, mesh):
    mesh.clusters["eks"].faults.unreachable = True
    assert json.loads(meshkit("status", "-o", "json").out)["deadline"] is None


def test_missing_mesh_ca_hides_only_the_day(meshkit, mesh, monkeypatch):
    def refuse(_):
        raise UnreachableError("CA has not finished initializing")

    monkeypatch.setattr(type(mesh.context().consul("eks")), "ca_roots", refuse)
    status = json.loads(meshkit("status", "-o", "json").out)
    assert status["deadline"] is None
    assert [dc["error"] for dc in status["datacenters"]] == ["", ""]


def test_federate_without_ca_key_works_and_names_earlier_day(meshkit, mesh):
    mesh.clusters["eks"].remove(FUTURE)
    lose_ca_key(mesh)
    result = meshkit("federate")
    assert result.code == 0
    assert "run this with the CA key" in result.err
    assert "certificate of eks expires on 2027-01-01" in result.out


@pytest.mark.parametrize("years", [0.8, 2])
def test_federate_without_ca_key_installs_certificate_that_keeper_has_missed(meshkit, mesh, years):
    mesh.clusters["eks"].remove(KEEPER)
    lose_ca_key(mesh)
    mesh.clock.advance(years * YEAR_S)
    for options in (["--dry-run"], []):
        result = meshkit("federate", *options)
        assert result.code == 0, result.err
    assert read_status(meshkit)[0] == "2031-05-02"


def test_day_is_that_of_servers_that_have_not_loaded_their_secret(meshkit, mesh, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(secret_reload, "reload_servers", lambda *_: None)
        let_years_pass(mesh, 0.8)
    mesh.clusters["eks"].remove(KEEPER)
    assert "expires on 2027-01-01; before that day, run: meshkit federate" in meshkit("status").out
    assert "expires on 2031-05-02" in meshkit("federate").out
    assert not secret_reload.find_outdated_servers(mesh.context(), mesh.federation.secondaries[0])


@pytest.mark.usefixtures("mesh")
def test_command_of_day_has_same_kubeconfig(meshkit, tmp_path, monkeypatch):
    file = tmp_path / "clusters.yaml"
    file.touch()
    monkeypatch.setenv("KUBECONFIG", str(file))  # which the option would otherwise leave changed
    assert f"run: meshkit --kubeconfig {file} rotate certificates" in meshkit("--kubeconfig", str(file), "status").out


@pytest.mark.parametrize("secret", ["certificates", "ca"])
def test_rotation_replaces_all_future_keys(meshkit, mesh, secret):
    before = read_keys(mesh)
    assert meshkit("rotate", secret).code == 0
    assert not before & read_keys(mesh)
    assert read_status(meshkit) == ("2031-05-02", set())


@pytest.mark.parametrize(("years", "day"), [(0.9, "2031-05-02"), (2, "2033-05-01")])
def test_federate_keeps_renewed_certificate_and_extends_series_yearly(meshkit, mesh, years, day):
    let_years_pass(mesh, years)
    renewed = mesh.clusters["eks"].get(SERVER)["data"]
    assert read_status(meshkit) == ("2031-05-02", set())
    assert f"expires on {day}" in meshkit("federate").out
    assert mesh.clusters["eks"].get(SERVER)["data"] == renewed


def test_cas_limit_the_day(meshkit, mesh):
    mesh.clock.advance(9.8 * YEAR_S)
    assert "CA expires on 2035-12-30" in meshkit("federate").out
    assert "deadline_near" in read_status(meshkit)[1]
    assert meshkit("rotate", "ca").code == 0
    assert "the mesh CA expires on 2035-12-30; before that day, run: meshkit rotate mesh-ca" in meshkit("status").out


def turn_off_keepers(mesh):
    datacenters = (replace(dc, probe={"keeper": {"enabled": False}}) for dc in mesh.federation.datacenters)
    mesh.federation = replace(mesh.federation, datacenters=tuple(datacenters))
    runner.run(mesh.context())


def test_keeper_that_is_off_leaves_no_keys(meshkit, mesh):
    turn_off_keepers(mesh)
    assert not read_keys(mesh)
    assert read_status(meshkit) == ("2027-01-01", set())


def test_leave_deletes_keys_and_names_revocation(meshkit, mesh):
    assert "meshkit rotate ca" in meshkit("leave", "eks", "--yes", "--keep-secrets").err
    assert mesh.clusters["eks"].get(FUTURE) is None


def test_old_backup_recovers_primary_without_ca_key(meshkit, mesh, tmp_path, monkeypatch):
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    lose_ca_key(mesh)
    keys = read_keys(mesh)
    file = str(tmp_path / "mesh.backup")
    assert meshkit("backup", file).code == 0
    let_years_pass(mesh, 3)
    lose_primary(mesh, monkeypatch)
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert result.code == 0, result.err
    assert certs.inspect(secret_text(mesh.clusters["aks"].get(SERVER), "tls.crt")).not_after > mesh.clock.now()
    assert read_keys(mesh) == keys


def test_federate_updates_addresses_of_schedule_without_keeper(meshkit, mesh):
    turn_off_keepers(mesh)
    assert meshkit("probe", "schedule", "--yes").code == 0
    assert "scheduled probes" not in meshkit("federate", "--dry-run").out
    service = mesh.clusters["eks"].get(Ref("Service", consul_names.GATEWAY_SERVICE, "consul"))
    mesh.clusters["eks"].put(service | {"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.99"}]}}})
    assert meshkit("federate").code == 0
    probes = mesh.clusters["aks"].get(Ref("ConfigMap", "mesh-probe-schedule", "consul"))["data"]["probes.json"]
    assert "203.0.113.99" in probes
    assert "203.0.113.2" not in probes
