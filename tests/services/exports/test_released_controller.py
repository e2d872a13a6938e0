"""Exchange documents with the controller of 0.3.0."""

import json
from dataclasses import replace

import released
from fakes.exports import STATE
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.services.exports.pod import controller_main, export_documents
from meshkit.services.expose.planning.site_configs import CONTROLLER_SETTINGS
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY

REWRITE = """
import json, sys
from meshkit.exports.controller import documents
from meshkit.expose.planning.sites import ControllerSettings
from meshkit.files import formats
state, page, settings = map(json.loads, sys.argv[1:])
formats.EXPORTS.check(page["format"], "the page")
print(json.dumps([
    documents.create_state_object(documents.parse_state(state)),
    documents.to_json(documents.parse_entries(page["entries"])),
    ControllerSettings.from_json(settings).digest,
]))
"""


def test_both_versions_read_documents_of_each_other(mesh, tmp_path):
    release = released.extract(next(each for each in released.COMMITS if each.startswith("4a2324b7")), tmp_path)
    mesh.export(
        "eks", annotations={"meshkit.dev/avoid-failing-pods": "false", "meshkit.dev/allow-ranges": "10.0.0.0/8"}
    )
    aks = mesh.clusters["aks"]
    before = mesh.read_ports("aks")
    (entry,) = export_documents.parse_state(aks.find(STATE)).entries["eks"]
    publisher = controller_main.Publisher()
    publisher.publish("eks", [entry])
    page = b"".join(publisher.get_page({}).parts).decode()
    settings = aks.find(Ref("ConfigMap", CONTROLLER_SETTINGS, SHARED_NAMESPACE))["data"][CONFIG_KEY]

    state, entries, digest = json.loads(release.python(REWRITE, json.dumps(aks.find(STATE)), page, settings))
    plain = [replace(entry, keeps_failing_pods=False, allowed_ranges=[])]
    assert export_documents.parse_entries(entries, {}) == export_documents.parse_state(state).entries["eks"] == plain
    assert digest == mesh.read("aks", SHARED_NAMESPACE)["settings"]
    aks.put(state)
    mesh.settle()
    assert mesh.read_ports("aks") == before
