"""Test the commands for sites in fake clusters, and what ``site run`` does before it connects."""

import json
import stat
from pathlib import Path

import pytest
import yaml

from cli.test_trace_exposures import shop  # noqa: F401 - a fixture
from fakes.junctions import FakeJunctions
from meshkit.base.errors import UnreachableError
from meshkit.base.model.exposure import SITES_NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import shared_state
from meshkit.services.expose.pod.proxy_names import REFUSED
from meshkit.services.sites import site_arguments
from meshkit.services.sites.pod.site_contract import JUNCTION

FILE = Path("warehouse.site")
TO_PRINTER = "aks/web warehouse/printer"
FROM_SITE = "warehouse eks/shop/api"


@pytest.fixture
def hub(shop, world, monkeypatch, tmp_path):  # noqa: F811 - the imported fixture
    """Return the shop, with the online site warehouse at the hub eks."""
    monkeypatch.chdir(tmp_path)
    shop.junctions = FakeJunctions(world, shop, monkeypatch)
    shop.run("site add warehouse --via eks")
    shop.junctions.offers["warehouse"] = {"printer": ""}
    return shop


@pytest.fixture
def exposed(hub):
    hub.run("expose eks/shop/backend --as api --to warehouse")
    hub.run("expose warehouse/printer --to aks/web")
    return hub


def list_sites(hub):
    return {each["name"]: each for each in json.loads(hub.run("site list -o json").out)}


def list_keys(hub):
    return [each["key_id"] for each in hub.junctions.read_config("eks")["sites"]]


def list_problems(hub):
    problems = json.loads(hub.run("status -o json", None).out)["problems"]
    return [(each["code"], each["severity"]) for each in problems if "site" in each["code"]]


def test_only_the_private_file_has_the_key_of_the_site(hub, world):
    content = json.loads(FILE.read_text())
    assert stat.S_IMODE(FILE.stat().st_mode) == 0o600
    assert list_keys(hub) == [content["key_id"]]
    key_line = content["credentials"].partition("PRIVATE KEY-----")[2].split()[1]
    assert key_line not in json.dumps(hub.junctions.read_config("eks"))
    assert not any(key_line in each.read_text() for each in Path().rglob("*.json"))
    assert list(shared_state.read_secrets(world.context()).sites) == [content["key_id"]]


def test_dry_run_writes_nothing(hub):
    assert "factory.site for site factory" in hub.run("site add factory --via aks --dry-run").out
    hub.run("site remove warehouse --dry-run")
    assert (list(list_sites(hub)), Path("factory.site").exists()) == (["warehouse"], False)


def test_second_add_keeps_the_file_and_replace_ends_its_key(hub):
    before = FILE.read_text()
    hub.run("site add warehouse")
    assert FILE.read_text() == before
    assert "meshkit site add warehouse --replace" in hub.run("site add warehouse --file other.site", 2).err
    hub.run("site add warehouse --replace --yes")
    assert list_keys(hub) == [json.loads(FILE.read_text())["key_id"]] != [json.loads(before)["key_id"]]


def test_failed_replacement_keeps_the_working_file(hub, monkeypatch):
    def fail(*_):
        raise UnreachableError("the cluster doesn't respond", "try again")

    before = FILE.read_text()
    monkeypatch.setattr(shared_state, "publish", fail)
    assert hub.run("site add warehouse --replace --yes", None).code
    assert FILE.read_text() == before
    assert list_keys(hub) == [json.loads(before)["key_id"]]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("site add Factory --via eks", "can't be the name of a site"),
        ("site add aks --via eks", "a datacenter already has the name aks"),
        ("site add factory", "meshkit site add factory --via aks"),
        ("site add factory --via ekz", "eks"),
        ("site add warehouse --via aks", "can't move to aks"),
        ("site add factory --via eks --file warehouse.site", "is no file of site factory"),
        ("site add factory --via eks --file missing/factory.site", "can't write missing/factory.site"),
        ("site remove warehous --yes", "warehouse"),
        ("expose eks/shop/backend --to warehouse/shop", "has no namespaces"),
        ("expose warehous/printer --to aks/web", "use warehouse"),
        ("expose warehouse/scanner --to aks/web", "doesn't offer scanner; it offers printer"),
        ("expose warehouse/printer eks/shop/backend --to aks/web", "but not both"),
        (f"expose warehouse/printer --to aks/{SITES_NAMESPACE}", "expected a site"),
        ("expose warehouse/printer --to aks", "--to aks/shop"),
        ("site add factory --replace --yes", "unknown site"),
        ("drain warehouse", "use its hub eks"),
        ("deny warehous shop/backend", "use warehouse"),
        ("expose delete api --from warehous", "use warehouse"),
    ],
)
def test_bad_input_changes_nothing(hub, line, expected):
    before = FILE.read_text(), list_sites(hub)
    assert expected in hub.run(line, 2).err
    assert (FILE.read_text(), list_sites(hub)) == before


def test_list_shows_imports_and_offers(exposed):
    found = list_sites(exposed)["warehouse"]
    assert (found["state"], found["offers"]) == ("online", {"printer": "ready"})
    assert list(found["imports"]) == ["api:8080"]
    assert "printer (ready)" in exposed.run("status").out


@pytest.mark.parametrize(
    ("offers", "to_printer", "from_site"),
    [
        ({"warehouse": {"printer": ""}}, None, None),
        ({"warehouse": {"printer": REFUSED}}, "site_application_refuses", None),
        ({"warehouse": {}}, "site_lacks_offer", None),
        ({}, "site_offline", "site_offline"),
    ],
)
def test_trace_and_status_name_the_cause(exposed, offers, to_printer, from_site):
    exposed.junctions.offers = offers
    assert [exposed.trace(each, None)[1] for each in (TO_PRINTER, FROM_SITE)] == [to_printer, from_site]
    assert list_problems(exposed) == ([(to_printer, "error")] if to_printer else [])


def test_trace_names_a_taken_port_and_a_missing_junction(exposed):
    exposed.junctions.taken.add("warehouse")
    assert exposed.trace(FROM_SITE, 1) == ("broken", "site_cannot_listen")
    assert "api:8080 (Address already in use)" in exposed.run("site list").out
    exposed.eks.delete(Ref("Deployment", JUNCTION, SITES_NAMESPACE))
    assert [exposed.trace(each, 1)[1] for each in (TO_PRINTER, FROM_SITE)] == ["junction_not_ready"] * 2


def test_offline_site_that_only_calls_is_no_problem_and_blocks_nothing(hub):
    hub.junctions.offers = {}
    assert "site warehouse is offline" in hub.run("expose eks/shop/backend --as api --to warehouse").err
    hub.run("status")
    hub.run("check")


def test_second_site_makes_the_first_one_a_warning(exposed):
    exposed.run("site add factory --via eks")
    exposed.junctions.offers = {"factory": {"printer": ""}}
    exposed.run("expose warehouse/printer factory/printer --to aks/web")
    assert list_problems(exposed) == [("site_offline", "warning")]


def test_offer_names_its_exposure_only_while_one_site_serves_it(exposed):
    exposed.run("expose verify warehouse/printer")
    assert "site warehouse is online" in exposed.run(f"trace {TO_PRINTER}").out
    exposed.run("site add factory --via aks")
    exposed.junctions.offers["factory"] = {"printer": ""}
    exposed.run("expose factory/printer --to aks/web")
    assert "use printer, which stands for all sites" in exposed.run("expose delete warehouse/printer --yes", 2).err
    assert "use its hub eks" in exposed.run("shift printer warehouse=1", 2).err
    assert "meshkit trace aks/web factory/printer:9100" in exposed.run(f"trace {TO_PRINTER}").out
    exposed.run("trace aks/web factory/printer:9100")


@pytest.mark.parametrize("line", ["destroy", "leave eks"])
def test_removal_of_the_hub_names_the_site(exposed, line):
    assert "site warehouse" in exposed.run(f"{line} --dry-run").out


def test_denial_names_only_the_site(exposed):
    exposed.run("deny warehouse shop/backend")
    assert exposed.trace(FROM_SITE, 1) == ("broken", "site_denied")
    assert exposed.trace() == ("healthy", None)
    assert "api:8080 (denied)" in exposed.run("site list").out
    exposed.run("allow warehouse shop/backend")
    assert exposed.trace(FROM_SITE) == ("healthy", None)


def test_removal_keeps_the_other_callers_and_forgets_the_key(exposed, world):
    said = exposed.run("site remove warehouse --yes").err
    assert "remove warehouse from the exposure" in said
    assert "stop exposing" in said
    assert [each["name"] for each in json.loads(exposed.run("expose list -o json").out)] == ["api"]
    assert exposed.eks.get(Ref("Namespace", SITES_NAMESPACE)) is None
    assert not shared_state.read_secrets(world.context()).sites


def test_printed_mesh_yaml_keeps_the_site_and_its_key(exposed):
    before = list_keys(exposed), exposed.run("expose list -o json").out
    Path("mesh.yaml").write_text(printed := exposed.run("init").out)
    assert yaml.safe_load(printed)["sites"] == {"warehouse": {"via": "eks"}}
    assert "changes these settings" not in exposed.run("federate -f mesh.yaml --yes").err
    assert list_keys(exposed) == before[0]
    assert len(json.loads(exposed.run("expose list -o json").out)) == len(json.loads(before[1]))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_from_windows_is_the_same(hub, encoding):  # noqa: ARG001 - the fixture writes the file
    copy = Path("copy.site")
    copy.write_text(FILE.read_text(), encoding=encoding, newline="\r\n")
    assert site_arguments.read_file(copy) == site_arguments.read_file(FILE)


@pytest.mark.parametrize(
    "damage",
    [
        lambda _: "",
        lambda text: text[: len(text) // 2],
        lambda text: f"[{text}]",
        lambda text: text.replace('"gateways"', '"gateway"'),
        lambda text: text.replace("BEGIN PRIVATE", "BEGIN"),
    ],
)
def test_damaged_file_is_named_and_not_quoted(hub, damage):
    FILE.write_text(damage(FILE.read_text()))
    for options in ("", "--print systemd", "--print kubernetes"):
        said = hub.run(f"site run {FILE} {options}", 2).err
        assert "warehouse.site is damaged" in said
        assert "BEGIN" not in said


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--offer printer", "expected NAME=HOST:PORT"),
        ("--offer printer=http://user:hunter2@host:80", "expected NAME=HOST:PORT"),
        ("--offer printer=70000", "a port up to 65535"),
        ("--offer printer=1 --offer printer=2", "printer is given twice"),
        ("--listen api=host:80", "host is no IP address"),
        ("--listen api=80 --listen web=80", "the same address"),
        ("--listen api=80 --print kubernetes", "remove --listen"),
        ("--image python", "needs --print kubernetes"),
    ],
)
def test_bad_options_of_run_are_refused(hub, options, expected):
    said = hub.run(f"site run {FILE} {options}", 2).err
    assert expected in said
    assert "hunter2" not in said


@pytest.mark.parametrize("kind", ["systemd", "kubernetes"])
def test_printed_text_has_the_offer_and_no_key(hub, kind):
    printed = hub.run(f"site run {FILE} --offer printer=10.0.0.7:9100 --print {kind}").out
    assert "10.0.0.7" in printed
    assert "PRIVATE KEY" not in printed
