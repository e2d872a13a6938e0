"""Exchange documents with the controller of the newest release."""

import json

import released
from fakes.exports import STATE
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.services.exports.pod import controller_main, export_documents
from meshkit.services.expose.planning.site_configs import CONTROLLER_SETTINGS
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY

REWRITE = """
import json, sys
from meshkit.base.files import formats
from meshkit.services.exports.pod import documents, exchange
from meshkit.services.expose.planning.sites import ControllerSettings
state, page, settings = map(json.loads, sys.argv[1:])
formats.EXPORTS.check(page["format"], "the page")
publisher = exchange.Publisher()
publisher.publish("eks", documents.parse_entries(page["entries"], {}))
print(json.dumps([
    documents.create_state_object(documents.parse_state(state)),
    json.loads(b"".join(publisher.get_page({}).parts)),
    ControllerSettings.from_json(settings).digest,
]))
"""


def test_both_versions_read_documents_of_each_other(mesh, tmp_path):
    release = released.extract(released.NEWEST, tmp_path)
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

    state, answer, digest = json.loads(release.python(REWRITE, json.dumps(aks.find(STATE)), page, settings))
    assert (entry.keeps_failing_pods, entry.allowed_ranges) == (True, ["10.0.0.0/8"])
    assert export_documents.parse_entries(answer["entries"], answer["additions"]) == [entry]
    assert export_documents.parse_state(state).entries["eks"] == [entry]
    assert digest == mesh.read("aks", SHARED_NAMESPACE)["settings"]
    aks.put(state)
    mesh.settle()
    assert mesh.read_ports("aks") == before
