"""Run this machine's databases, nginx, grpcio and Traefik in pods, with their own clients in the source pod."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import textwrap
from pathlib import Path

import conda_programs
import pytest
from plain import grpc_program, mongo_program
from plain.world import HERE, NUMBERS, SPACE, World, wait
from protocols.servers import find_postgres_program

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.lab import lab_images, toolchain

HOST = "shop.example.test"
OTHER_HOST = "other.example.test"
"""A name that leads to the ingress too, but is not in the certificate."""

NOBODY = 65_534
GRPC = f"{sys.executable} /files/grpc_program.py"
NGINX = """daemon off; master_process off; pid /tmp/pid; error_log stderr; events {}
http { access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
uwsgi_temp_path /tmp; scgi_temp_path /tmp; ssl_certificate /files/tls.crt; ssl_certificate_key /files/tls.key; %s }
"""


def create_certificate(folder, *hosts):
    """Return the paths of a new key and its certificate."""
    names = ",".join(f"DNS:{each}" for each in hosts)
    key = folder / "tls.key"
    certificate = folder / "tls.crt"
    options = ["-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", "-addext", f"subjectAltName={names}"]
    subprocess.run(["openssl", "req", *options, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    return key, certificate


def create_files(w: World):
    """Store a certificate for all names of these tests, and the programs for gRPC and MongoDB."""
    files = (
        *create_certificate(w.folder, HOST, f"*.{SPACE}.svc"),
        Path(grpc_program.__file__),
        Path(mongo_program.__file__),
    )
    w.create("v1", "Secret", "real", stringData={each.name: each.read_text() for each in files})


def create_spec(script, port=0, user=NOBODY, folders=()):
    """Return a pod's spec that runs a shell script with this machine's programs, and is ready when it listens."""
    paths = {"/usr", "/lib", "/lib64", "/etc/passwd", "/etc/group", sys.prefix, sys.base_prefix, *map(str, folders)}
    mounts = {f"v{number}": path for number, path in enumerate(sorted(paths)) if Path(path).exists()}
    volumes = [{"name": key, "hostPath": {"path": str(Path(path).resolve())}} for key, path in mounts.items()]
    volumes += [{"name": "files", "secret": {"secretName": "real"}}]
    main = {
        "name": "main",
        "image": lab_images.PAUSE,
        "command": ["/bin/sh", "-ec", f"cd /tmp\n{textwrap.dedent(script)}"],
        "env": [{"name": "PATH", "value": f"/usr/sbin:/usr/bin:/bin:{find_postgres_program('psql').parent}"}],
        "securityContext": {"runAsUser": user},
        "volumeMounts": [
            {"name": key, "mountPath": path, "readOnly": True} for key, path in (mounts | {"files": "/files"}).items()
        ],
    }
    if port:  # a TCP probe would count against the node's address
        check = ["/bin/sh", "-c", f"cat /proc/net/tcp* /proc/net/udp | grep -Eq ':{port:04X} 0+:0000'"]
        main["startupProbe"] = {
            "exec": {"command": check},
            "periodSeconds": 1,
            "failureThreshold": 180,
            "timeoutSeconds": 30,
        }
    return {"containers": [main], "volumes": volumes}


def start(w: World, script, port=0, *, name="", app="", user=NOBODY, folders=(), **spec):  # noqa: PLR0913
    """Run a shell script in a pod, and wait until it listens on the port."""
    return w.pod(name, app=app, **create_spec(script, port, user, folders), **spec)


def run(w: World, pod, command):
    """Return the exit code and the output of a shell command in a pod."""
    argv = [toolchain.tool("kubectl"), "--kubeconfig", w.lab.kubeconfig, "--context", HERE, "-n", SPACE, "exec", pod]
    done = subprocess.run([*argv, "--", "/bin/sh", "-c", command], capture_output=True, errors="replace", check=False)
    return done.returncode, done.stdout + done.stderr


def start_client(w: World, **spec):
    """Trace from a pod with the clients. MariaDB counts only addresses with a name, which the Service gives it."""
    w.source = start(w, "exec sleep 9999", user=0, **spec)
    w.service(app=w.source)


def publish(w: World, pod, port, name=""):
    """Return the name of a new Service for a pod's port."""
    service = w.create("v1", "Service", spec={"selector": {"app": pod}, "ports": [{"port": port, "name": name}]})
    w.await_rule(f"{service}:{name} ->" if name else f"{service} ->")
    return service


def start_mariadb(w: World, options=""):
    script = f"""
        settings="--no-defaults --datadir=/tmp/data --innodb-log-file-size=4M"
        mariadb-install-db $settings --skip-test-db --skip-name-resolve --auth-root-authentication-method=normal
        echo 'create user app;' > init.sql
        exec mariadbd $settings --socket=/tmp/socket --init-file=/tmp/init.sql --performance-schema {options}
    """
    pod = start(w, script, 3306)
    wait(lambda: run(w, pod, "mariadb -u root -S /tmp/socket -e 'select 1'")[0] == 0, "MariaDB")
    return pod


def start_postgres(w: World, rules):
    script = f"""
        initdb --no-sync --wal-segsize=1 --username=app data
        printf 'local all all trust\\n{rules}\\n' > data/pg_hba.conf
        exec postgres -D data -h '*' -k /tmp -F
    """
    pod = start(w, script, 5432)
    wait(lambda: run(w, pod, "pg_isready -h /tmp")[0] == 0, "PostgreSQL")
    return pod


def start_redis(w: World, options="--protected-mode no", port=6379, app=""):
    script = f"ln -s /usr/bin/redis-check-rdb redis-server; exec ./redis-server --port {port} --save '' {options}"
    return start(w, script, port, app=app)


def create_nginx_script(servers):
    return f"cat > nginx.conf <<'EOF'\n{NGINX % servers}EOF\nexec nginx -e stderr -c /tmp/nginx.conf"


def start_nginx(w: World, servers, port=8080):
    return start(w, create_nginx_script(servers), port)


def start_grpc(w: World):
    return start(w, f"exec {GRPC} serve", grpc_program.PLAIN)


def change_ingress(w: World, path, value):
    """Set a field of the test's only Ingress."""
    name = w.lab.kubectl(HERE, "-n", SPACE, "get", "ingress", "-o", "name").strip()
    patch = json.dumps([{"op": "add", "path": path, "value": value}])
    w.lab.kubectl(HERE, "-n", SPACE, "patch", name, "--type=json", "-p", patch)


def create_ingress(w: World, service, port, controller, annotations=None):
    """Create an Ingress for HOST with its own class, and return its name."""
    name = f"ingress-{os.getpid()}-{next(NUMBERS)}"
    w.create("networking.k8s.io/v1", "IngressClass", name, spec={"controller": controller})
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"number": port}}}}
    spec = {"ingressClassName": name, "rules": [{"host": HOST, "http": {"paths": [path]}}]}
    w.create("networking.k8s.io/v1", "Ingress", name, spec=spec)
    w.kube[HERE].patch(Ref("Ingress", name, SPACE), {"metadata": {"annotations": annotations or {}}})
    return name


def _trace_through(w: World, controller):
    """Let HOST lead to a controller's ports 8080 and 8443."""
    ports = [{"name": "http", "port": 80, "targetPort": 8080}, {"name": "https", "port": 443, "targetPort": 8443}]
    name = w.create("v1", "Service", spec={"selector": {"app": controller}, "ports": ports})
    w.await_rule(f"{name}:http ->")
    start_client(w, hostAliases=[{"ip": w.get("Service", name)["spec"]["clusterIP"], "hostnames": [HOST, OTHER_HOST]}])


def use_nginx(w: World, service, port, *, plain="", annotations=None):
    """Put nginx in front of a Service, configured as ingress-nginx would be. ``plain`` has directives for port 80."""
    upstream = f"location / {{ proxy_connect_timeout 1s; proxy_pass http://{service}.{SPACE}.svc:{port}; }}"
    servers = f"server {{ listen 8080; {plain} {upstream} }} server {{ listen 8443 ssl http2; {upstream} }}"
    create_ingress(w, service, port, "k8s.io/ingress-nginx", annotations)
    _trace_through(w, start_nginx(w, servers))


def install(title):
    """Install a program from conda-forge, and return its folder."""
    packages = Path(__file__).with_name(f"{title.lower()}.txt")
    folder = conda_programs.get_folder(title.lower(), packages)
    try:
        conda_programs.install(title, packages, folder / "complete")
    except MeshkitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(error.message)
    return folder


def use_traefik(w: World, service, port, annotations=None):
    """Put Traefik in front of a Service, as the controller of a new Ingress."""
    folder = install("Traefik")
    name = create_ingress(w, service, port, "traefik.io/ingress-controller", annotations)
    w.create("v1", "ServiceAccount", name)
    kinds = ["services", "secrets", "nodes", "endpointslices", "ingresses", "ingressclasses"]
    rule = {"apiGroups": ["*"], "resources": kinds, "verbs": ["get", "list", "watch"]}
    w.create("rbac.authorization.k8s.io/v1", "ClusterRole", name, rules=[rule])
    binding = {
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": SPACE}],
    }
    w.create("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", name, **binding)
    middlewares = {"http": {"middlewares": {"login": {"basicAuth": {"users": ["nobody:!"]}}}}}
    options = (
        "--global.checknewversion=false --global.sendanonymoususage=false --log.level=INFO --accesslog "
        "--entrypoints.web.address=:8080 --entrypoints.secure.address=:8443 --providers.file.filename=/tmp/more.yaml "
        f"--providers.kubernetesingress.namespaces={SPACE} --providers.providersthrottleduration=100ms"
    )
    script = f"echo '{json.dumps(middlewares)}' > more.yaml; exec {folder}/bin/traefik {options}"
    _trace_through(w, start(w, script, 8080, user=0, folders=[folder], serviceAccountName=name))
    if port in (each["port"] for each in w.get("Service", service)["spec"]["ports"]):
        wait(lambda: "404 page not found" not in run(w, w.source, f"curl -sm2 {HOST}")[1], "Traefik's route")
