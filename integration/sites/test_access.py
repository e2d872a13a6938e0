"""Test what a site, its file and its hub can reach, and what ends when an operator takes access back."""

import json
import random
import socket
import ssl
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from datapath.mesh import wait_for
from datapath.sockets import RESET, Server, assert_open, call, receive
from sites.loopback_hub import Hub

from meshkit.services.expose.pod.denials import get_site_caller
from meshkit.services.sites.pod import site_contract
from meshkit.services.sites.site_arguments import read_file

UNKNOWN_FILE = "the hub doesn't know this file"


@pytest.fixture
def hub(tmp_path):
    with Hub(tmp_path) as made:
        yield made


@pytest.fixture
def server():
    with Server() as made:
        yield made


def is_refused(port):
    try:
        return call(port).ending == RESET
    except ConnectionRefusedError:
        return True


@pytest.mark.parametrize("change", ["removal", "new file"])
def test_old_file_loses_its_streams_and_never_connects_again(hub, server, change):
    site = hub.join("shed", f"--offer=app={server.port}")
    ports = hub.expose_to("api", server.port, "shed"), hub.serve("shed", "app", server)
    pairs = [server.open_pair(port) for port in ports]
    if change == "removal":
        hub.keys.clear()
        hub.apply()
    hub.add("shed")
    assert {receive(end).ending for pair in pairs for end in pair} == {RESET}
    site.wait_for_text(UNKNOWN_FILE)
    assert all(map(is_refused, ports))
    assert hub.read("shed")["state"] == "offline"
    assert not server.has_new_connection()


def test_deleted_exposures_end_only_their_own_streams(hub, server):
    hub.join("shed", f"--offer=app={server.port}")
    kept = server.open_pair(hub.expose_to("kept", server.port, "shed"))
    ports = hub.expose_to("api", server.port, "shed"), hub.serve("shed", "app", server)
    pairs = [server.open_pair(port) for port in ports]
    del hub.exposures["api"], hub.exposures["app"]
    hub.apply()
    assert {receive(end).ending for pair in pairs for end in pair} == {RESET}
    assert all(map(is_refused, ports))
    assert_open(*kept)


def test_site_cannot_call_under_the_name_of_another_site(hub, server):
    hub.add("other")
    path = hub.add("thief")
    path.write_text(replace(read_file(path), name="other").dump(1))
    hub.run(path)
    hub.wait_for_state("thief", "online")
    port = hub.expose_to("api", server.port, "other", "thief")
    assert is_refused(port)
    assert not server.has_new_connection()


def test_site_cannot_sign_a_certificate_for_another_name(hub, tmp_path):
    victim = read_file(hub.add("other"))
    thief = read_file(hub.add("thief"))
    key = serialization.load_pem_private_key(thief.credentials.encode(), None)
    own = x509.load_pem_x509_certificate(thief.credentials.encode())
    uri = x509.UniformResourceIdentifier(site_contract.get_site_uri(victim.key_id))
    now = datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=forged")
    forged = x509.CertificateBuilder(own.subject, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    forged = forged.add_extension(x509.SubjectAlternativeName([uri]), critical=False).sign(key, hashes.SHA256())
    chain = tmp_path / "chain.pem"
    chain.write_bytes(forged.public_bytes(serialization.Encoding.PEM) + thief.credentials.encode())
    for key_id in (thief.key_id, victim.key_id):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.load_cert_chain(chain)
        context.set_alpn_protocols([site_contract.get_alpn(key_id, site_contract.CALL)])
        with context.wrap_socket(socket.create_connection(("127.0.0.1", hub.port))) as connection:  # noqa: SIM117
            with pytest.raises(ssl.SSLError, match="ALERT"):
                connection.recv(1)


def test_site_refuses_a_junction_with_another_key(hub):
    other = read_file(hub.add("other"))
    path = hub.add("shed")
    path.write_text(replace(read_file(path), junction=other.junction).dump(1))
    hub.run(path).wait_for_text("another server has answered")
    assert hub.read("shed")["state"] == "offline"


def test_hub_reaches_only_offers_and_learns_no_address(hub):
    site = hub.join("shed", "--offer=app=127.0.0.77:9")
    assert is_refused(hub.expose_from("ssh", "shed"))
    site.wait_for_text("ssh is exposed, but not offered")
    assert "127.0.0.77" not in json.dumps(hub.ask())


def test_only_proxies_can_use_the_ports_of_offers(hub, server):
    hub.join("shed", f"--offer=app={server.port}")
    port = hub.serve("shed", "app", server)
    with pytest.raises(ConnectionResetError), socket.create_connection(("127.0.0.1", port), 9, ("127.0.0.2", 0)) as pod:
        pod.recv(1)
    server.open_pair(port)
    assert not server.has_new_connection()


def test_imports_listen_only_on_loopback_unless_the_owner_decides(hub, server):
    hub.join("shed", f"--listen=moved=127.0.0.3:{server.port}")
    port = hub.expose_to("api", server.port, "shed")
    hub.expose_to("moved", server.port, "shed")
    addresses = [each["address"] for each in hub.read("shed")["report"]["listeners"].values()]
    assert sorted(addresses) == [f"127.0.0.1:{port}", f"127.0.0.3:{server.port}"]


@pytest.mark.parametrize("seed", [1, *(pytest.param(each, marks=pytest.mark.long) for each in range(2, 8))])
def test_sequence_of_changes_admits_exactly_the_granted_calls(hub, server, seed):
    """After each change, all granted calls work, and all other calls and their open streams end."""
    chance = random.Random(seed)  # noqa: S311 - test data
    names = ("a", "b", "c")
    services = ("x", "y")
    addresses = {
        (name, service): (f"127.0.{number + 1}.{place + 1}", server.port)
        for number, name in enumerate(names)
        for place, service in enumerate(services)
    }
    for name in names:
        hub.join(name, *(f"--listen={each}={addresses[name, each][0]}:{server.port}" for each in services))
    granted = set()
    denied = set()
    streams = {}
    for _ in range(25):
        name, service = chance.choice(names), chance.choice(services)
        if chance.random() < 0.6:
            granted ^= {(name, service)}
            hub.expose_to(service, server.port, *sorted(site for site, each in granted if each == service))
        else:
            denied ^= {(name, chance.choice([f"shop/{service}", "*"]))}
            hub.denials = [(get_site_caller(site), target) for site, target in denied]
            hub.apply()
        for (name, service), address in addresses.items():
            is_allowed = (name, service) in granted and not {(name, "*"), (name, f"shop/{service}")} & denied
            if pair := streams.pop((name, service), None):
                assert_open(*pair) if is_allowed else wait_for_resets(pair)
            if is_allowed:
                streams[name, service] = server.enter_context(socket.create_connection(address, 60)), server.accept()
            else:
                with pytest.raises(ConnectionError), socket.create_connection(address, 60) as client:
                    client.recv(1)
    assert not server.has_new_connection()


def wait_for_resets(pair):
    assert [receive(end).ending for end in pair] == [RESET, RESET]


def test_junction_survives_arbitrary_bytes_from_strangers(hub, server):
    hub.join("shed")
    port = hub.expose_to("api", server.port, "shed")
    chance = random.Random(1)  # noqa: S311 - test data
    for purpose in ("link", "call", "0" * 32, "") * 20:
        body = chance.randbytes(40) + site_contract.get_alpn(hub.keys["shed"].key_id, purpose).encode()
        with socket.create_connection(("127.0.0.1", hub.port)) as stranger:
            stranger.sendall(b"\x16\x03\x01" + len(body).to_bytes(2) + body)
    server.open_pair(port)
    wait_for(lambda: hub.read("shed")["state"] == "online", "the site's link")
