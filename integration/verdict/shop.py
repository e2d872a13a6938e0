"""Run exposed applications, and a plain client that tells whether calls work.

``web`` (HTTP), ``redis`` (TCP), ``db`` (headless) and ``secure`` (JWT) run in the far cluster, and ``both`` in both.
"""

import base64
import json
import subprocess
import threading
import time
from contextlib import contextmanager

from bench import stateful_sets
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from expose.apps import CALLING, SERVING, Store, build_image, create_pod
from federation.mesh import wait_for

import meshkit
from meshkit.clusters.concurrent_calls import call_each
from meshkit.lab import toolchain

PORTS = {"working": 8080, "failing": 8081, "closing": 8082, "silent": 8083, "ssh": 8084, "mysql": 8085, "closed": 9}
MYSQL_ERROR = r"\025\0\0\0\377\152\004Host is not allowed"
SERVERS = f"""cd /tmp; touch ready; cat > nginx.conf << 'END'
pid /tmp/pid; events {{}} http {{ access_log off; client_body_temp_path /tmp; proxy_temp_path /tmp;
fastcgi_temp_path /tmp; uwsgi_temp_path /tmp; scgi_temp_path /tmp;
server {{ listen 8080; location / {{ return 200 "hello"; }} location /ready {{ root /tmp; }} }}
server {{ listen 8081; return 500; }} server {{ listen 8082; return 444; }} }}
END
redis-server --protected-mode no --save '' &
nc -ll -p 8083 -e sleep 20 &
nc -ll -p 8084 -e sh -c 'echo SSH-2.0-test; sleep 5' &
nc -ll -p 8085 -e printf '{MYSQL_ERROR}' &
nginx -e stderr -c /tmp/nginx.conf; wait"""
REDIS = "cd /tmp; exec redis-server --protected-mode no --save ''"
SERVICES = {
    "web": {"port": 80, "targetPort": 8080, "appProtocol": "http"},
    "secure": {"port": 80, "targetPort": 8080, "appProtocol": "http"},
    "both": {"port": 80, "targetPort": 8080, "appProtocol": "http"},
    "redis": {"port": 6379},
}
CALLS = {
    "web": "curl -sf -m 2 web",
    "both": "curl -sf -m 10 both",
    "secure": "curl -sf -m 2 -H @/tmp/token secure",
    "anonymous": "curl -sf -m 2 secure",
    "redis": "timeout 2 redis-cli -h redis ping | grep PONG",
    "db": "timeout 2 redis-cli -h db-0.db ping | grep PONG",
    "new member": "timeout 2 redis-cli -h db-1.db ping | grep PONG",
}
IN_A_ROW = 4


class Client:
    """The outcomes of a command that a pod repeats."""

    def __init__(self):
        self.outcomes = []
        self.failing_since = 0.0

    def follow(self, lines):
        for line in lines:
            works = line.strip() == "0"
            if not works and self.outcomes[-1:] != [False]:
                self.failing_since = time.monotonic()
            self.outcomes.append(works)

    def wait_until(self, *, works):
        """Wait until several calls in a row have worked or failed, all after this call."""
        known = len(self.outcomes)
        expected = [works] * IN_A_ROW
        wait_for(lambda: self.outcomes[known:][-IN_A_ROW:] == expected, f"calls that {'work' if works else 'fail'}")


class Shop(Store):
    """The applications and their exposures."""

    def install(self):
        self.lab.meshkit("lab", "load", str(build_image()), *(f"--cluster={name}" for name in self.lab.names))
        probe = {"httpGet": {"path": "/ready", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 10}
        pod = create_pod("servers", SERVERS, readinessProbe=probe, lifecycle={"preStop": {"sleep": {"seconds": 3}}})
        pod["spec"]["terminationGracePeriodSeconds"] = 4
        template = {"metadata": {"labels": {"app": "servers"}}, "spec": pod["spec"]}
        spec = {"selector": {"matchLabels": {"app": "servers"}}, "template": template}
        servers = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "servers"}, "spec": spec}
        member = create_pod("db", REDIS, readinessProbe={"tcpSocket": {"port": 6379}, "periodSeconds": 1})["spec"]
        members = stateful_sets.create_members("db", 1, member, {"name": "redis", "port": 6379})
        parts = [
            (self.far, SERVING, servers, *map(create_service, SERVICES), *members),
            (self.near, SERVING, servers, create_service("both")),
            (self.near, CALLING, create_pod("client", "sleep 9999")),
        ]
        call_each(lambda part: self.apply(*part), parts)
        for name in (self.near, self.far):
            self.kubectl(name, SERVING, "rollout", "status", "deployment/servers")
        self.kubectl(self.far, SERVING, "rollout", "status", "statefulset/db")

    def expose_with_jwt(self, folder):
        """Expose ``secure``, and give the client a token."""
        key = Ed25519PrivateKey.generate()
        public = {"kty": "OKP", "crv": "Ed25519", "x": _encode(key.public_key().public_bytes_raw())}
        (folder / "keys.json").write_text(json.dumps({"keys": [public]}))
        self.expose("secure", "--jwt-issuer", "test", "--jwt-keys", str(folder / "keys.json"), only_far=True)
        text = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, {"iss": "test"}))
        header = f"Authorization: Bearer {text}.{_encode(key.sign(text.encode()))}"
        command = ("-n", CALLING, "exec", "-i", "client", "--", "sh", "-c", "cat > /tmp/token")
        self.lab.kubectl(self.get_context(self.near), *command, text=header)

    @contextmanager
    def calling(self, name):
        """Yield a client that repeats one of CALLS until the context exits."""
        self.run("touch /tmp/calling")
        script = f"while [ -e /tmp/calling ]; do ({CALLS[name]}) > /dev/null 2>&1; echo $?; sleep 0.3; done"
        place = ("--context", self.get_context(self.near), "-n", CALLING)
        command = [toolchain.tool("kubectl"), *place, "exec", "client", "--", "sh", "-c", script]
        client = Client()
        with subprocess.Popen(command, env=self.lab.environment, stdout=subprocess.PIPE, text=True) as process:
            reader = threading.Thread(target=client.follow, args=[process.stdout])
            reader.start()
            try:
                yield client
            finally:
                self.run("rm /tmp/calling")
                reader.join()

    @contextmanager
    def connect(self):
        """Yield meshkit's own connection to the federation."""
        with meshkit.Fleet(self.lab.kubeconfig, state_dir=self.lab.state).mesh()._connect() as (_, context):
            yield context

    def read(self, datacenter, namespace, *arguments):
        return self.lab.get(self.get_context(datacenter), "-n", namespace, *arguments)

    def patch(self, datacenter, namespace, name, change):
        self.kubectl(datacenter, namespace, "patch", name, "--type=merge", "-p", json.dumps(change))

    def scale(self, datacenter, namespace, name, replicas):
        self.kubectl(datacenter, namespace, "scale", name, f"--replicas={replicas}")


def create_service(name):
    spec = {"selector": {"app": "servers"}, "ports": [dict(SERVICES[name])]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def _encode(value):
    return base64.urlsafe_b64encode(value).decode().rstrip("=")
