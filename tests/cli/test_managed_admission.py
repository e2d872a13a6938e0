"""Install pods and imports in clusters whose API servers change or refuse objects."""

import json

import pytest

from fakes import saved_federations
from fakes.exports import FakeExports
from meshkit.base.pod.log import StatusError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_errors import create_status_error
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL, PROXY


@pytest.fixture
def exports(world):
    saved_federations.federate(world)
    return FakeExports(world)


def raise_requests(manifest):
    changed = json.loads(json.dumps(manifest))  # containers may share one dictionary
    if changed["kind"] == "Deployment":
        for each in changed["spec"]["template"]["spec"]["containers"]:
            each["resources"]["requests"]["cpu"] = "250m"
    return changed


def test_raised_requests_are_no_update_but_other_changes_are(exports, meshkit):
    cluster = exports.clusters["aks"]
    apply = cluster.apply
    preview = cluster.preview_patch
    cluster.apply = lambda manifest: apply(raise_requests(manifest))
    cluster.preview_patch = lambda ref, body: raise_requests(preview(ref, body))
    assert meshkit("federate", "--service-exports", "--observer").code == 0

    planned = meshkit("federate", "--dry-run")
    assert planned.code == 0
    assert "deployment/" not in planned.out

    edited = cluster.find(Ref("Deployment", PROXY, "meshkit-system"))
    edited["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["memory"] = "900Mi"
    cluster.put(edited)
    assert meshkit("federate", "--dry-run").out.count("deployment/") == 1


def test_unique_selectors_stop_federate_with_namespace_to_exclude(exports, meshkit):
    cluster = exports.clusters["eks"]
    apply = cluster.apply
    refusal = "same selector as service <meshkit-proxy>"

    def is_import(manifest):
        return manifest["kind"] == "Service" and IMPORT_LABEL in manifest["metadata"].get("labels", {})

    def refuse_controller(manifest):
        if is_import(manifest):
            raise StatusError(refusal, 403)
        return apply(manifest)

    def refuse_dry_run(manifest):
        if is_import(manifest):
            raise create_status_error("eks", 403, refusal.encode(), "/api/v1/namespaces/meshkit-system/services", b"")

    cluster.apply = refuse_controller
    cluster.validators.append(refuse_dry_run)
    controllers = {name: exports.start_controller(name) for name in exports.clusters}
    exports.start_controller = controllers.get  # only its next pass stores a controller's failures

    result = meshkit("federate", "--service-exports")

    assert result.code == 1
    assert "exclude namespace meshkit-system from the policy for unique Service selectors" in result.err
