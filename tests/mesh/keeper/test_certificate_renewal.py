"""Test which certificate the keeper installs. Time passes by issuing the certificates in the past.

Test the keeper's page with the certificates.
"""

import copy
import json
import socket
import ssl
import threading
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

from meshkit.base.kubernetes import secret_text
from meshkit.base.model.federation import Datacenter
from meshkit.base.pod.log import StatusError
from meshkit.base.pod.pod_kubernetes import ApiClient
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import mesh_manifests
from meshkit.mesh.keeper.pod import certificate_renewal, keeper_main
from meshkit.mesh.keeper.pod.certificate_renewal import Renewal, ServedCertificates, read_validity
from meshkit.mesh.keeper.pod.keeper_tasks import ClusterObjects, KeeperTask, Settings, format_metrics
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority, Series

AKS = Datacenter("aks", "aks")


def issue(days_ago, datacenter="aks", authority=None):
    then = datetime.now(UTC) - timedelta(days=days_ago)
    authority = authority or Authority.create(certs.load_profile("ca"), "mesh", then)
    profile = certs.load_profile("server")
    sans = profile.sans(datacenter=datacenter, namespace="consul")
    return authority, Series.issue(authority, profile, sans, "server", then)


class Cluster(ApiClient):
    """The Secrets of a federation that was created some days ago, and its keeper."""

    def __init__(self, days):
        self.authority, self.series = issue(days)
        self.secrets = {}
        self.refusal = None
        self.put(mesh_manifests.create_ca_secret(AKS, self.authority.certificate_pem))
        self.put(mesh_manifests.create_server_secret(AKS, self.series.pairs[0]))
        self.put(mesh_manifests.create_future_secret(AKS, self.series))
        self.keeper = KeeperTask(Renewal(Settings("aks", "aks", "consul"), self))

    def put(self, secret):
        self.secrets[secret["metadata"]["name"]] = secret

    def request(self, method, path, item=None, **_):
        name = path.partition("?")[0].rpartition("/")[2]
        if name not in self.secrets:
            raise StatusError(f"{name}: HTTP 404", 404)
        if method == "PUT" and self.refusal:
            raise StatusError(f"denied: {item}", self.refusal)
        if method == "PUT" and "dryRun" not in path:
            self.put(item)
        return copy.deepcopy(self.secrets[name])

    def renew(self):
        """Run the keeper, and return the servers' certificate."""
        self.keeper.run_once()
        secret = self.secrets[consul_names.SERVER_CERT]
        assert certs.is_pair(secret_text(secret, "tls.crt"), secret_text(secret, "tls.key"))
        return secret_text(secret, "tls.crt")

    def reports_end_of(self, number):
        end = certs.inspect(self.series.pairs[number][0]).not_after.timestamp()
        return f'_end_timestamp_seconds{{src_cluster="aks"}} {end}\n' in format_metrics("aks", [self.keeper])

    def is_ready(self):
        return keeper_main.create_readiness_page([self.keeper]).status == 200


@pytest.mark.parametrize(("days", "number"), [(0, 0), (122, 0), (123, 1), (400, 3), (5 * 366, 13)])
def test_keeper_installs_newest_certificate_a_day_after_its_start(days, number):
    cluster = Cluster(days)
    assert cluster.renew() == cluster.series.pairs[number][0]
    assert cluster.reports_end_of(-1)
    assert cluster.is_ready()


def test_ending_certificate_does_not_wait_for_successor_to_settle():
    cluster = Cluster(364.5)
    _, newer = issue(0, authority=cluster.authority)
    cluster.put(mesh_manifests.create_future_secret(AKS, newer))
    assert cluster.renew() == newer.pairs[0][0]


def test_newer_certificate_of_a_command_stays():
    cluster = Cluster(200)
    _, newer = issue(0, authority=cluster.authority)
    cluster.put(mesh_manifests.create_server_secret(AKS, newer.pairs[0]))
    assert cluster.renew() == newer.pairs[0][0]


@pytest.mark.parametrize("fault", ["damaged", "other key", "other CA", "not valid yet"])
def test_unusable_certificate_is_replaced_at_once(fault):
    cluster = Cluster(0)
    pairs = cluster.series.pairs
    wrong = {
        "damaged": ("äh", pairs[0][1]),
        "other key": (pairs[0][0], pairs[1][1]),
        "other CA": issue(0)[1].pairs[0],
        "not valid yet": pairs[5],
    }
    cluster.put(mesh_manifests.create_server_secret(AKS, wrong[fault]))
    assert cluster.renew() == pairs[0][0]


@pytest.mark.parametrize("fault", ["other CA", "other datacenter", "deleted"])
def test_unusable_future_certificates_are_neither_installed_nor_counted(fault):
    cluster = Cluster(200)
    _, wrong = issue(200) if fault == "other CA" else issue(200, "eks", cluster.authority)
    cluster.put(mesh_manifests.create_future_secret(AKS, wrong))
    if fault == "deleted":
        del cluster.secrets[consul_names.FUTURE_CERTS]
    assert cluster.renew() == cluster.series.pairs[0][0]
    assert cluster.reports_end_of(0)


def test_keeper_repairs_restored_secret_and_reports_repeated_reverts():
    cluster = Cluster(400)
    readiness = []
    for _ in range(3):
        cluster.put(mesh_manifests.create_server_secret(AKS, cluster.series.pairs[0]))
        assert cluster.renew() == cluster.series.pairs[3][0]
        readiness.append(cluster.is_ready())
    assert readiness == [True, True, False]


def test_keeper_fails_after_last_certificate():
    cluster = Cluster(6 * 365)
    cluster.renew()
    assert "has a valid certificate" in cluster.keeper.failure
    assert not cluster.is_ready()


def test_refused_write_is_found_before_renewal_and_logged_without_key(capsys):
    cluster = Cluster(0)
    cluster.refusal = 403
    cluster.renew()
    assert not cluster.is_ready()
    assert '"can\'t update Secret meshkit-server-cert: HTTP 403"' in capsys.readouterr().err
    cluster.refusal = None
    cluster.renew()
    assert cluster.is_ready()


@pytest.mark.parametrize(("days", "status"), [(200, 200), (300, 503), (400, 503)])
def test_server_that_keeps_old_certificate_is_reported(days, status, tmp_path):
    pem, key = issue(days)[1].pairs[0]
    (tmp_path / "server.pem").write_text(pem + key.reveal())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")

    def serve():
        with suppress(OSError):  # the keeper doesn't wait for session tickets
            listener.accept()[0].close()

    with context.wrap_socket(socket.create_server(("127.0.0.1", 0)), server_side=True) as listener:
        threading.Thread(target=serve, daemon=True).start()
        keeper = KeeperTask(ServedCertificates(*listener.getsockname()))
        keeper.run_once()

    assert f" {certs.inspect(pem).not_after.timestamp()}\n" in format_metrics("aks", [keeper])
    assert keeper_main.create_readiness_page([keeper]).status == status


@pytest.mark.parametrize("year", [2026, 2045, 2070])
def test_dates_equal_those_of_cryptography(year):
    pem = Authority.create(certs.load_profile("ca"), "mesh", datetime(year, 1, 2, 3, 4, 5, tzinfo=UTC)).certificate_pem
    info = certs.inspect(pem)
    validity = read_validity(pem)
    assert (validity.start, validity.end) == (info.not_before.timestamp(), info.not_after.timestamp())


def test_page_has_all_certificates_and_no_key():
    cluster = Cluster(days=0)
    pem, key = cluster.series.pairs[0]
    cluster.put(mesh_manifests.create_server_secret(AKS, (pem + key.reveal(), key)))
    page = certificate_renewal.create_certificates_page(ClusterObjects(cluster, "consul"))
    assert json.loads(b"".join(page.parts)) == {
        consul_names.CA: [cluster.authority.certificate_pem],
        consul_names.SERVER_CERT: [pem],
        consul_names.FUTURE_CERTS: [each for each, _ in cluster.series.pairs],
    }
