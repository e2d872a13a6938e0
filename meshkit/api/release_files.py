"""Write the releases of an app.yaml as files for GitOps. The clusters need not be reachable, or in the kubeconfig."""

from __future__ import annotations

import tempfile
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from meshkit.base.config import config_files, tags
from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.config.tags import has_tags, parse_selectors
from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.base.redaction import redact
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters import clients, cluster_selection
from meshkit.clusters.backends.client_protocols import Installation, ReleaseName
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.kubeconfig_files import read_contexts
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.context_names import find_context
from meshkit.clusters.session import Session
from meshkit.deploy import app_yaml, release_charts, release_placement, release_preview, release_values
from meshkit.deploy.app_yaml import App, Release
from meshkit.deploy.release_charts import ChartArchive
from meshkit.deploy.release_placement import Candidates
from meshkit.mesh.federation import gitops_files
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.gitops_rendering import ChartSource, RenderedRelease, Repository
from meshkit.services.rollouts import gitops_objects

FORMS = {"flux": gitops_objects.create_for_flux, "argocd": gitops_objects.create_for_argocd}
NEWEST_KUBERNETES = "v1.34.0"
"""The version for which charts are test-rendered. Helm's own default can be very old."""

EITHER_HINT = f"for an app.yaml, {app_yaml.EXAMPLE}. For a mesh.yaml, print an example: meshkit init aks eks"


def render(
    caller: Caller, path: str, form: str, repository: Repository, folder: Path | None
) -> tuple[dict[str, str], Sequence[Path]]:
    """Return the files by path, and those that were written to a folder together with the local charts."""
    if form not in ("values", *FORMS):
        raise UsageError(
            f"an app.yaml can't be rendered as {form}", "use --format flux, --format argocd or --format values"
        )
    app = app_yaml.load(path)
    deployer = clients.open_deployer(caller.timeout_s)
    found = _find_clusters(caller, app)
    chosen = defaultdict(list)
    charts = dict[str, Path]()
    with tempfile.TemporaryDirectory(prefix="meshkit-") as scratch:
        for release in app.releases:
            chart = release_charts.fetch(deployer, release, app.folder, Path(scratch))
            source = _get_source(release, chart)
            if source.local and form in FORMS and not repository.url:
                raise UsageError(f"--format {form} needs the URL of the git repository", hint="add --repo-url URL")
            charts |= {source.path: source.local} if source.local else {}
            for cluster in _place(caller, release, found):
                values = _get_public_values(release, found, cluster)
                with release_preview.explain_failure(release.name, cluster, values):
                    deployer.render(
                        ReleaseName("", release.namespace, release.name),
                        Installation(chart.path, values),
                        offline=NEWEST_KUBERNETES,
                    )
                chosen[cluster.name].append((release, RenderedRelease(release.name, source, values)))
        if form in FORMS:
            texts = {
                f"{name}/{form}.yaml": gitops_files.dump_yaml_documents(FORMS[form](each, repository))
                for name, each in chosen.items()
            }
        else:
            texts = {
                f"{name}/{one.name}.values.yaml": dump_yaml(one.values)
                for name, each in chosen.items()
                for _, one in each
            }
        return texts, gitops_files.write_tree(folder, texts, charts) if folder else ()


def _find_clusters(caller: Caller, app: App) -> Candidates:
    """Return the file's clusters. Those that can't be read have only their tags from tags.yaml."""
    own = tags.load()
    contexts = [each.name for each in read_contexts()]
    listed_in_app = [word if word in own else find_context(word) for word in app.contexts]
    named = dict.fromkeys(listed_in_app or [*contexts, *own])
    known = {name: PlainCluster(datacenter_name(name), name, tags=own.get(name, {})) for name in named}
    if listed := [name for name in named if name in contexts]:
        read = cluster_selection.select(listed if app.contexts else ())
        known |= {each.context: each for each in (*read.clusters, *(one.cluster for one in read.unreachable))}
        for each in read.unreachable:
            caller.observe(Note("unreachable, so only its tags in tags.yaml apply", each.cluster.name))
    clusters = tuple(each for each in known.values() if has_tags(each.tags, parse_selectors(app.tags)))
    if not clusters:
        raise UsageError(
            f"no cluster has the tags {', '.join(app.tags)}" if app.tags else "found no cluster",
            f"list the clusters in app.yaml, or add their tags to {tags.get_file()}",
        )
    session = Session(
        clusters=clusters,
        kube={},
        helm=clients.open_helms(clusters),
        clock=SystemClock(),
        observe=caller.observe,
        timeout_s=caller.timeout_s,
    )
    return Candidates(
        session, cluster_selection.Selection(clusters), {each.name: each.context for each in known.values()}
    )


def _place(caller: Caller, release: Release, found: Candidates) -> list[PlainCluster]:
    if release.placement.free or release.placement.near:
        raise UsageError(
            f"can't render release {release.name}, because its placement needs measurements", "remove free and near"
        )
    for word in release.values_by_tag:
        found.require_match(word, "valuesByTag", release)
    if ignored := sorted(release.model_fields_set & {"checks", "expose", "rollout"}):
        caller.observe(Note(f"release {release.name}: only meshkit deploy uses {', '.join(ignored)}"))
    return list(
        map(found.session.get_cluster, release_placement.place(release, found, members=(), measure=lambda *_: {})[0])
    )


def _get_public_values(release: Release, found: Candidates, cluster: PlainCluster) -> release_values.Values:
    values = found.get_values(release, cluster)
    for path, text in release_values.list_texts(values):
        placeholders = release_values.PLACEHOLDER.findall(text) if release.placeholders else []
        if (
            release_values.is_secret(path)
            or redact(text) != text
            or any(each[:2] == ("", "env") for each in placeholders)
        ):
            hint = "keep the value out of Git: store it in a Secret, and pass the Secret's name to the chart"
            raise UsageError(f"the value {path} of release {release.name} may be a secret", hint)
    return release_values.resolve(values, cluster, placeholders=release.placeholders)


def _get_source(release: Release, chart: ChartArchive) -> ChartSource:
    """Return the chart's repository with the exact version. Charts without a known repository are copied."""
    url = release.repo or (release.chart.rpartition("/")[0] if release.chart.startswith("oci://") else "")
    return ChartSource(chart.name, url, chart.version) if url else ChartSource(release.name, local=chart.path)


def is_app_file(path: str) -> bool:
    """Return whether a regular file is an app.yaml rather than a mesh.yaml. Raise UsageError if it can be neither."""
    with suppress(OSError):
        return Path(path).is_file() and config_files.is_app_yaml(config_files.read(path, EITHER_HINT)[1].data)
    return False
