"""Import pairs of a module and a target, and run them in both programs."""

from contextlib import closing
from pathlib import Path
from urllib.parse import urlencode

import yaml
from bench import probers
from datapath.programs import HOST, serve
from ports import reserve_port

from meshkit import Fleet
from meshkit.probes.engine import Engine
from meshkit.probes.specs import probes_file
from meshkit.probes.transport.probe_resources import ProbeResources


def import_pairs(pairs, folder, timeout="20s"):
    """Return the import and the entries of its probes.yaml. The label pair names each entry's module."""
    modules = {name: pair.module | {"timeout": timeout} for name, pair in pairs.items()}
    groups = [{"targets": [pair.target], "labels": {"pair": name}} for name, pair in pairs.items()]
    rules = [
        {"source_labels": ["__address__"], "target_label": "__param_target"},
        {"source_labels": ["pair"], "target_label": "__param_module"},
    ]
    job = {"job_name": "a", "metrics_path": "/probe", "scrape_timeout": "30s", "static_configs": groups}
    (folder / "blackbox.yml").write_text(yaml.safe_dump({"modules": modules}))
    (folder / "prometheus.yml").write_text(yaml.safe_dump({"scrape_configs": [job | {"relabel_configs": rules}]}))
    result = Fleet().import_probes(folder / "blackbox.yml", folder / "prometheus.yml", secrets=folder / "secrets")
    (folder / "probes.yaml").write_text(result.text)
    return result, probes_file.load(folder / "probes.yaml", ["aks"]).entries


def ask_blackbox(pairs, folder):
    port = reserve_port()
    options = (f"--config.file={folder}/blackbox.yml", f"--web.listen-address={HOST}:{port}", "--log.level=error")
    with serve(port, probers.build("blackbox_exporter"), *options, "--log.prober=error"):
        queries = {name: urlencode({"module": name, "target": pair.target}) for name, pair in pairs.items()}
        url = f"http://{HOST}:{port}/probe"
        return {name: "probe_success 1\n" in probers.read(f"{url}?{query}") for name, query in queries.items()}


def ask_meshkit(result, entries):
    samples = {}
    with closing(ProbeResources()) as resources:
        resources.secrets.readings = {
            f"key {key.name} of Secret {key.secret}": {"value": Path(key.path).read_text()} for key in result.secrets
        }
        engine = Engine(resources, lambda probe, sample: samples.update({dict(probe.labels)["pair"]: sample}))
        for entry in entries:
            for key in [key for key, server in resources.servers.items() if server.protocol]:
                del resources.servers[key]  # or meshkit would spare the server that greets like SSH
            engine.run([entry.create_probe(entry.get_series("aks"), entry.create_target())], count=1)
    return samples
