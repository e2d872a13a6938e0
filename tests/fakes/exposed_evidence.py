"""Create the evidence of a working path from aks/web to the exposure api in eks/shop."""

from fakes.clock import START
from fakes.restarted_pods import create_restarted
from meshkit.base.model.exposure import ExposedPort, Exposure, Place, Source
from meshkit.diagnosis.trace.exposed.exposed_evidence import Application, ExposedEvidence, Proxies
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath

CALLER = Place("aks", "web")
SERVER = Place("eks", "shop")
PORT = ExposedPort("", 80, "http")
EXPOSURE = Exposure("api", "shop", "api", (Source("eks"),), (CALLER,), (PORT,))
FAST = {"status": 200, "error": "", "seconds": 0.1, "lookup_s": 0.0, "connect_s": 0.0}
SLOW = FAST | {"seconds": 2.0}
FIRST = "10.0.0.1:80"
SECOND = "10.0.0.2:80"
WORKING = ExposedEvidence(
    ExposedPath(EXPOSURE, PORT, CALLER, CALLER, SERVER),
    Proxies(CALLER, "aks", {}, now=START),
    Proxies(SERVER, "eks", {}, now=START),
    answer=FAST,
    application=Application([create_restarted(f"api-{n}", "Completed", address=f"10.0.0.{n}") for n in (1, 2)]),
)
