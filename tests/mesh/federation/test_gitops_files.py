"""Test the files of a rendered federation, and how they are written."""

from __future__ import annotations

import base64
import json
import tarfile
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

import pytest
import yaml

from fakes import objects
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import merge_values
from meshkit.base.model.federation import Federation
from meshkit.deploy import helm_releases
from meshkit.mesh.consul import config_entries, consul_names
from meshkit.mesh.federation import gitops_files, gitops_rendering
from meshkit.mesh.federation.charts.official import pod_webhook
from meshkit.mesh.federation.gitops_files import FileFormat
from meshkit.mesh.federation.gitops_rendering import PENDING, RenderedDatacenter, Repository

GIVEN = {"aks": "203.0.113.1", "eks": "203.0.113.2"}
REPOSITORY = Repository("https://git.example/mesh.git", "clouds/mesh/")
FORMS: tuple[FileFormat | None, ...] = (None, "values", "manifests", "argocd", "flux", "terraform")


def official(federation: Federation, **options: Any) -> Federation:
    datacenters = tuple(replace(dc, api_server=f"https://{dc.name}.example:6443") for dc in federation.datacenters)
    return replace(federation, chart="hashicorp", chart_version="1.9.11", datacenters=datacenters, **options)


@pytest.fixture
def rendered(mesh: FakeFederation) -> tuple[RenderedDatacenter, ...]:
    return gitops_rendering.render_datacenters(mesh.context(), {})


@pytest.fixture
def of_official(world: FakeFederation) -> tuple[RenderedDatacenter, ...]:
    world.federation = official(world.federation)
    return gitops_rendering.render_datacenters(world.context(), GIVEN)


def with_values(one: RenderedDatacenter, values: dict[str, Any]) -> RenderedDatacenter:
    consul, probe = one.releases
    return replace(one, releases=(replace(consul, values=merge_values(consul.values, values)), probe))


def loaded(text: str) -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(text))


def read_values(application: dict[str, Any]) -> dict[str, Any]:
    return dict(yaml.safe_load(application["spec"]["source"]["helm"]["values"]))


@pytest.mark.parametrize("form", FORMS)
def test_files_are_valid_and_reproducible(mesh: FakeFederation, form: FileFormat) -> None:
    first, second = (
        gitops_files.render_tree(gitops_rendering.render_datacenters(mesh.context(), {}), form, REPOSITORY)
        for _ in range(2)
    )
    assert first == second
    for path, text in first.items():
        if path.endswith(".yaml"):
            assert all(isinstance(document, dict) for document in loaded(text)), path
            assert "&id" not in text


@pytest.mark.parametrize("form", FORMS)
def test_files_contain_no_secrets(
    mesh: FakeFederation, rendered: tuple[RenderedDatacenter, ...], form: FileFormat
) -> None:
    held = mesh.state.secrets()
    assert held
    canaries = [held.gossip.reveal(), *(token.reveal() for token in held.tokens.values()), "PRIVATE KEY"]
    canaries += [str(value) for one in rendered for s in one.secrets or () for value in s["data"].values()]
    texts = [
        *gitops_files.render_files(rendered, form, REPOSITORY).values(),
        *gitops_files.render_tree(rendered, form, REPOSITORY).values(),
    ]
    assert not [canary for canary in canaries for text in texts if canary in text]


def test_values_equal_those_of_federate(mesh: FakeFederation, rendered: tuple[RenderedDatacenter, ...]) -> None:
    found = gitops_files.render_files(rendered, "values", REPOSITORY)
    assert sorted(found) == [f"{dc}/{r}.values.yaml" for dc in ("aks", "eks") for r in ("consul", "mesh-probe")]
    for dc, helm in mesh.wan.helms.items():
        for release in ("consul", "mesh-probe"):
            assert yaml.safe_load(found[f"{dc}/{release}.values.yaml"]) == helm.values(release, "consul")


def test_secrets_are_redacted(mesh: FakeFederation, rendered: tuple[RenderedDatacenter, ...]) -> None:
    found = loaded(gitops_files.render_files(rendered, None, REPOSITORY)["aks/secrets.yaml"])
    assert {s["metadata"]["name"] for s in found} == {
        s["metadata"]["name"] for s in mesh.clusters["aks"].list("Secret", "consul")
    } - {"meshkit-state", "meshkit-future-certs"}
    assert {value for s in found for value in s["data"].values()} == {"<redacted>"}


def test_first_rendering_has_placeholders(world: FakeFederation) -> None:
    found = gitops_rendering.render_datacenters(world.context(), GIVEN)
    texts = gitops_files.render_files(found, None, REPOSITORY)
    assert json.loads(loaded(texts["aks/meshkit.yaml"])[1]["data"]["federation.json"])["id"] == PENDING
    assert [s["metadata"]["name"] for s in loaded(texts["eks/secrets.yaml"])] == list(found[1].keys)
    assert consul_names.TOKENS["bootstrap"] in found[0].keys
    assert consul_names.TOKENS["bootstrap"] not in found[1].keys
    assert not world.state.path.exists()


def test_tree_lists_required_secrets(rendered: tuple[RenderedDatacenter, ...]) -> None:
    text = gitops_files.render_tree(rendered, "argocd", REPOSITORY)["SECRETS.md"]
    assert "| aks | consul | meshkit-bootstrap-token | token |" in text
    assert "| eks | consul | meshkit-bootstrap-token | token |" not in text
    assert "| eks | consul | meshkit-server-cert | tls.crt, tls.key |" in text
    assert "meshkit render --secrets DIR" in text


@pytest.mark.parametrize(
    ("given", "says"),
    [
        pytest.param({}, "mesh gateways are unknown: aks, eks", id="none"),
        pytest.param({"aks": "203.0.113.1"}, "are unknown: eks", id="one of two"),
        pytest.param(GIVEN | {"gke": "203.0.113.3"}, "the federation has no datacenter gke", id="one too many"),
    ],
)
def test_unknown_gateway_address_is_refused(world: FakeFederation, given: dict[str, str], says: str) -> None:
    with pytest.raises(UsageError, match=says) as raised:
        gitops_rendering.render_datacenters(world.context(), given)
    assert raised.value.hint


def test_rendering_with_addresses_needs_no_cluster(world: FakeFederation) -> None:
    for cluster in world.clusters.values():
        cluster.faults.unreachable = True
    assert gitops_rendering.render_datacenters(world.context(), GIVEN)[1].releases[0].values["meshGateway"][
        "wanAddress"
    ]["static"] == ("203.0.113.2")


def test_argocd_uses_light_chart_from_repository(rendered: tuple[RenderedDatacenter, ...]) -> None:
    consul, probe = loaded(gitops_files.render_files(rendered, "argocd", REPOSITORY)["eks/argocd.yaml"])
    assert consul["metadata"] == {"name": "eks-consul", "namespace": "argocd"}
    source = consul["spec"]["source"]
    assert (source["repoURL"], source["path"]) == (REPOSITORY.url, "clouds/mesh/charts/consul")
    assert read_values(consul)["global"]["datacenter"] == "eks"
    assert probe["spec"]["source"]["helm"]["releaseName"] == "mesh-probe"
    assert consul["spec"]["destination"] == {"name": "eks", "namespace": "consul"}


def test_argocd_uses_official_chart_version(of_official: tuple[RenderedDatacenter, ...]) -> None:
    consul, _ = loaded(gitops_files.render_files(of_official, "argocd", REPOSITORY)["aks/argocd.yaml"])
    source = consul["spec"]["source"]
    assert (source["chart"], source["targetRevision"]) == ("consul", "1.9.11")
    assert source["repoURL"] == "https://helm.releases.hashicorp.com"
    assert consul["spec"]["ignoreDifferences"][0]["kind"] == "MutatingWebhookConfiguration"
    assert "RespectIgnoreDifferences=true" in consul["spec"]["syncPolicy"]["syncOptions"]


def test_argocd_value_is_set_for_official_chart_only(
    of_official: tuple[RenderedDatacenter, ...], mesh: FakeFederation
) -> None:
    """For the official chart, meshkit sets ``global.argocd.enabled``. The user's values take precedence."""
    for application, release in zip(
        loaded(gitops_files.render_files(of_official, "argocd", REPOSITORY)["aks/argocd.yaml"]),
        of_official[0].releases,
        strict=True,
    ):
        given = read_values(application)
        told = given.get("global", {}).pop("argocd", None)
        assert (given, told) == (release.values, {"enabled": True} if release.name == "consul" else None)
    theirs = {"global": {"argocd": {"enabled": False}}}
    (application, _) = gitops_files.create_argocd_applications(with_values(of_official[0], theirs), REPOSITORY)
    assert read_values(application)["global"]["argocd"] == {"enabled": False}
    for application in gitops_files.create_argocd_applications(
        gitops_rendering.render_datacenters(mesh.context(), {})[0], REPOSITORY
    ):
        assert "argocd" not in read_values(application).get("global", {})


def test_argocd_keeps_null_values_when_application_is_patched(of_official: tuple[RenderedDatacenter, ...]) -> None:
    consul, _ = loaded(gitops_files.render_files(of_official, "argocd", REPOSITORY)["aks/argocd.yaml"])
    assert read_values(objects.merge_patch({}, consul))["meshGateway"]["resources"]["limits"]["cpu"] is None


def test_argocd_ignores_selectors_that_aks_adds(of_official: tuple[RenderedDatacenter, ...]) -> None:
    consul, _ = loaded(gitops_files.render_files(of_official, "argocd", REPOSITORY)["aks/argocd.yaml"])
    ignored = {one["kind"]: " ".join(one["jqPathExpressions"]) for one in consul["spec"]["ignoreDifferences"]}
    for kind, key in product(("Mutating", "Validating"), ("control-plane", "kubernetes.azure.com/managedby")):
        assert f'matchExpressions[]? | select(.key == "{key}")' in ignored[f"{kind}WebhookConfiguration"]


def test_all_forms_keep_conditions_of_pod_webhook(of_official: tuple[RenderedDatacenter, ...]) -> None:
    policy = pod_webhook.create_failure_policy({})
    changed = [with_values(of_official[0], {"connectInject": {"failurePolicy": policy}})]
    application, _ = loaded(gitops_files.render_files(changed, "argocd", REPOSITORY)["aks/argocd.yaml"])
    *_, release, _ = loaded(gitops_files.render_files(changed, "flux", REPOSITORY)["aks/flux.yaml"])
    (terraform,) = loaded(gitops_files.render_files(changed, "terraform", REPOSITORY)["aks/consul.values.yaml"])
    for found in (read_values(application), release["spec"]["values"], terraform):
        assert found["connectInject"]["failurePolicy"] == policy


def test_flux_never_rolls_back_or_uninstalls(of_official: tuple[RenderedDatacenter, ...]) -> None:
    *_, consul, probe = loaded(gitops_files.render_files(of_official, "flux", REPOSITORY)["aks/flux.yaml"])
    for release, action in product((consul, probe), ("install", "upgrade")):
        assert release["spec"][action]["remediation"] == {"retries": 0, "remediateLastFailure": False}


def test_flux_folders_contain_only_objects(rendered: tuple[RenderedDatacenter, ...]) -> None:
    assert sorted(gitops_files.render_tree(rendered, "flux", REPOSITORY)) == [
        "SECRETS.md",
        "aks/flux.yaml",
        "eks/flux.yaml",
    ]


def test_flux_sources_precede_releases(of_official: tuple[RenderedDatacenter, ...]) -> None:
    found = loaded(gitops_files.render_files(of_official, "flux", REPOSITORY)["aks/flux.yaml"])
    sources = {(o["kind"], o["metadata"]["name"]) for o in found if o["kind"] != "HelmRelease"}
    used = {
        (o["spec"]["chart"]["spec"]["sourceRef"]["kind"], o["spec"]["chart"]["spec"]["sourceRef"]["name"])
        for o in found
        if o["kind"] == "HelmRelease"
    }
    assert used == sources == {("GitRepository", "meshkit"), ("HelmRepository", "hashicorp")}
    consul, probe = (o["spec"] for o in found if o["kind"] == "HelmRelease")
    assert (consul["releaseName"], consul["targetNamespace"]) == ("consul", "consul")
    assert probe["chart"]["spec"]["chart"] == "./clouds/mesh/charts/mesh-probe"


def test_oci_repository_is_written_for_each_tool(world: FakeFederation) -> None:
    world.federation = official(world.federation, chart_repo="oci://registry.example/charts")
    found = gitops_rendering.render_datacenters(world.context(), GIVEN)
    (application, _) = loaded(gitops_files.render_files(found, "argocd", REPOSITORY)["aks/argocd.yaml"])
    assert application["spec"]["source"]["repoURL"] == "registry.example/charts"
    repository = next(
        o
        for o in loaded(gitops_files.render_files(found, "flux", REPOSITORY)["aks/flux.yaml"])
        if o["kind"] == "HelmRepository"
    )
    assert repository["spec"] == {"interval": "1h", "url": "oci://registry.example/charts", "type": "oci"}
    release = json.loads(gitops_files.render_files(found, "terraform", REPOSITORY)["main.tf.json"])["resource"][
        "helm_release"
    ]
    assert release["aks-consul"]["chart"] == "oci://registry.example/charts/consul"
    assert "repository" not in release["aks-consul"]


def test_terraform_has_provider_per_cluster(rendered: tuple[RenderedDatacenter, ...]) -> None:
    tree = gitops_files.render_tree(rendered, "terraform", REPOSITORY)
    found = json.loads(tree["main.tf.json"])
    providers = {p["alias"]: p["kubernetes"]["config_context"] for p in found["provider"]["helm"]}
    assert providers == {"aks": "aks", "eks": "eks"}
    for release in found["resource"]["helm_release"].values():
        (values,) = release["values"]
        path = values.removeprefix('${file("${path.module}/').removesuffix('")}')
        assert path in tree
        assert release["provider"].removeprefix("helm.") == path.partition("/")[0]
        assert release["chart"].removeprefix("${path.module}/") in gitops_files.find_local_charts(rendered)


def test_terraform_names_are_escaped(world: FakeFederation) -> None:
    aks, eks = world.federation.datacenters
    odd = replace(world.federation, datacenters=(replace(aks, context="${a}"), replace(eks, name="1eks")))
    given = {"aks": "203.0.113.1", "1eks": "203.0.113.2"}
    rendered = gitops_rendering.render_datacenters(replace(world.context(), federation=odd), given)
    found = json.loads(gitops_files.render_files(rendered, "terraform", REPOSITORY)["main.tf.json"])
    assert [p["alias"] for p in found["provider"]["helm"]] == ["aks", "dc-1eks"]
    assert found["provider"]["helm"][0]["kubernetes"]["config_context"] == "$${a}"


@pytest.mark.parametrize("scheme", ["https", "oci"])
def test_terraform_chart_source_is_escaped(rendered: tuple[RenderedDatacenter, ...], scheme: str) -> None:
    source = gitops_rendering.ChartSource("consul", f"{scheme}://charts.example/${{team}}/%{{if}}", "${version}")
    changed = [replace(one, releases=(replace(one.releases[0], source=source),)) for one in rendered]
    text = gitops_files.render_files(changed, "terraform", REPOSITORY)["main.tf.json"]
    assert f'"{scheme}://charts.example/$${{team}}/%%{{if}}' in text
    assert '"$${version}"' in text


def test_primary_has_config_resources(of_official: tuple[RenderedDatacenter, ...]) -> None:
    found = gitops_files.render_files(of_official, None, REPOSITORY)
    defaults, deny, limits = loaded(found["aks/mesh.yaml"])
    assert (limits["kind"], limits["metadata"]["name"]) == ("ServiceDefaults", "mesh-gateway")
    assert limits["spec"]["upstreamConfig"]["defaults"]["limits"]["maxConnections"] == 20_000
    assert defaults["kind"] == "ProxyDefaults"
    assert defaults["spec"] == {"config": config_entries.KEEPALIVE, "meshGateway": {"mode": "local"}}
    assert (deny["kind"], deny["spec"]["sources"]) == ("ServiceIntentions", [{"action": "deny", "name": "*"}])
    assert "eks/mesh.yaml" not in found
    assert "k8sAuthMethodHost: https://eks.example:6443" in found["eks/consul.values.yaml"]


def test_existing_gateway_keeps_load_balancer(mesh: FakeFederation) -> None:
    eks = replace(mesh.federation.datacenters[1], load_balancer="aws-controller")
    mesh.federation = replace(mesh.federation, datacenters=(mesh.federation.datacenters[0], eks))
    for given, annotated in (({}, False), ({"eks": "203.0.113.2"}, True)):
        (service,) = (
            o for o in gitops_rendering.render_datacenters(mesh.context(), given)[1].objects if o["kind"] == "Service"
        )
        assert ("annotations" in service["metadata"]) is annotated


def test_secrets_are_private(mesh: FakeFederation, tmp_path: Path) -> None:
    folder = tmp_path / "secrets"
    written = gitops_files.write_secrets(folder, gitops_rendering.render_datacenters(mesh.context(), {}))
    assert folder.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in written} == {0o600}
    found = yaml.safe_load((folder / "aks.meshkit-gossip.yaml").read_text())
    held = mesh.state.secrets()
    assert held
    assert base64.b64decode(found["data"]["key"]).decode() == held.gossip.reveal()
    assert not (folder / "eks.meshkit-bootstrap-token.yaml").exists()


def test_readable_folder_is_refused(mesh: FakeFederation, tmp_path: Path) -> None:
    folder = tmp_path / "open"
    folder.mkdir(mode=0o755)
    with pytest.raises(MeshkitError, match="other users can access"):
        gitops_files.write_secrets(folder, gitops_rendering.render_datacenters(mesh.context(), {}))
    assert list(folder.iterdir()) == []


def test_secrets_in_repository_are_refused(tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    for secrets in (tree, tree / "secrets"):
        with pytest.raises(UsageError, match="in the output folder"):
            gitops_files.check_secrets_folder(secrets, tree)
    (tree / ".git").mkdir(parents=True)
    with pytest.raises(UsageError, match="in the Git repository"):
        gitops_files.check_secrets_folder(tree / "deep" / "down", None)
    gitops_files.check_secrets_folder(tmp_path / "elsewhere", tree)


def test_tree_replaces_charts_and_keeps_other_files(tmp_path: Path) -> None:
    (tmp_path / "charts" / "consul").mkdir(parents=True)
    (tmp_path / "charts" / "consul" / "old.yaml").write_text("")
    (tmp_path / "theirs.txt").write_text("theirs")
    gitops_files.write_tree(
        tmp_path, {"aks/a.yaml": "a: 1\n"}, {"charts/consul": helm_releases.get_charts_directory() / "consul"}
    )
    assert (tmp_path / "aks" / "a.yaml").read_text() == "a: 1\n"
    assert (tmp_path / "charts" / "consul" / "Chart.yaml").is_file()
    assert not (tmp_path / "charts" / "consul" / "old.yaml").exists()
    assert (tmp_path / "theirs.txt").read_text() == "theirs"


def test_chart_archive_is_unpacked(tmp_path: Path) -> None:
    # Argo CD and Flux can only use charts that are folders.
    archive = tmp_path / "consul.tgz"
    with tarfile.open(archive, "w:gz") as packed:
        packed.add(helm_releases.get_charts_directory() / "consul", "consul")
    gitops_files.write_tree(tmp_path / "tree", {}, {"charts/consul": archive})
    assert (tmp_path / "tree" / "charts" / "consul" / "Chart.yaml").is_file()


@pytest.mark.parametrize(
    ("content", "says"),
    [
        pytest.param(b"no archive", "is not a chart archive", id="rubbish"),
        pytest.param(None, "contains no chart", id="empty"),
    ],
)
def test_invalid_chart_archive_is_refused(tmp_path: Path, content: bytes | None, says: str) -> None:
    archive = tmp_path / "consul.tgz"
    if content is None:
        tarfile.open(archive, "w:gz").close()
    else:
        archive.write_bytes(content)
    with pytest.raises(MeshkitError, match=says):
        gitops_files.write_tree(tmp_path / "tree", {}, {"charts/consul": archive})


@pytest.mark.parametrize("prefix", ["", "../" * 20], ids=["absolute", "relative"])
def test_chart_archive_writes_nothing_outside_its_folder(tmp_path: Path, prefix: str) -> None:
    archive, outside = tmp_path / "consul.tgz", tmp_path / "outside"
    with tarfile.open(archive, "w:gz") as packed:
        packed.addfile(tarfile.TarInfo(f"{prefix}{outside}"))
    with pytest.raises(MeshkitError, match="is not a chart archive"):
        gitops_files.write_tree(tmp_path / "tree", {}, {"charts/consul": archive})
    assert not outside.exists()


def test_unwritable_folder_is_reported(tmp_path: Path) -> None:
    (tmp_path / "tree").write_text("")
    with pytest.raises(MeshkitError, match="can't write to"):
        gitops_files.write_tree(tmp_path / "tree", {"aks/a.yaml": ""}, {})
