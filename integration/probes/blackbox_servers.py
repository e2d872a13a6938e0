"""Run working and broken servers for the comparison with blackbox_exporter."""

import base64
import gzip
import json
import secrets
import socket
from datetime import timedelta

import dns.rrset
from datapath.programs import HOST, serve
from ports import reserve_port
from protocols.servers import serve_postgres

from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_dns import answer
from probes.mechanisms.test_udp import server
from probes.sites import reply, serve_site, serve_tunnels, talk

NGINX = """\
daemon off; master_process off; pid nginx.pid; error_log stderr crit;
events {}
http {
  access_log off;
  server { listen 127.0.0.1:@web@; include pages.conf; }
  server { listen 127.0.0.1:@valid@ ssl; include valid/tls.conf; ssl_protocols TLSv1.2 TLSv1.3; }
  server { listen 127.0.0.1:@tls12@ ssl; include valid/tls.conf; ssl_protocols TLSv1.2; }
  server { listen 127.0.0.1:@mutual@ ssl; include valid/tls.conf; ssl_verify_client on; ssl_client_certificate ca; }
  server { listen 127.0.0.1:@expired@ ssl; include expired/tls.conf; }
  server { listen 127.0.0.1:@foreign@ ssl; include foreign/tls.conf; }
  server { listen 127.0.0.1:@misnamed@ ssl; include misnamed/tls.conf; }
}
"""
PAGES = """\
absolute_redirect off; default_type text/html; gzip_min_length 1;
add_header X-Frame-Options DENY;
location = / { return 200 "welcome"; }
location /down { return 503; }
location /created { return 201; }
location /shop { if ($host != shop.test) { return 421; } return 200 "welcome"; }
location /sorry { return 200 "welcome, out of order"; }
location /blank { return 200 ""; }
location /framed { add_header X-Frame-Options ALLOWALL; return 200 "welcome"; }
location /tracking { add_header Set-Cookie a=1; add_header X-Frame-Options DENY; return 200 "welcome"; }
location /moved { return 301 /; }
location /loop { return 302 /loop; }
location /enter { add_header Set-Cookie a=1; return 302 /member; }
location /member { if ($cookie_a != 1) { return 403; } return 200 "welcome"; }
location /upgrade { return 301 https://127.0.0.1:@valid@/; }
location /detour { return 302 http://127.0.0.1:@web@/upgrade; }
location /away { return 302 http://127.0.0.1:@web@/bearer; }
location /basic { auth_basic shop; auth_basic_user_file users; try_files /none /; }
location /changed { auth_basic shop; auth_basic_user_file others; try_files /none /; }
location /bearer { if ($http_authorization != "Bearer @secret@") { return 401; } return 200; }
location /key { if ($http_x_api_key != "@secret@") { return 401; } return 200; }
location /json/up { return 200 '{"state": "up", "version": "v2"}'; }
location /json/down { return 200 '{"state": "down", "version": "v2"}'; }
location /json/old { return 200 '{"state": "up", "version": "1"}'; }
location /gzip { gzip on; return 200 "welcome"; }
"""
DOVECOT = """\
base_dir = {folder}/{port}
state_dir = {folder}/{port}
log_path = /dev/stderr
protocols = imap
listen = 127.0.0.1
ssl = {ssl}
ssl_cert = <{folder}/{leaf}/cert.pem
ssl_key = <{folder}/{leaf}/key.pem
passdb {{
  driver = static
  args = nologin=y
}}
service imap-login {{
  inet_listener imap {{
    port = {port}
  }}
  inet_listener imaps {{
    port = 0
  }}
}}
"""


class Servers:
    """All servers. ``fill`` replaces ``@NAME@`` with a server's port, the folder or the secret."""

    def __init__(self, folder, stack):
        self.folder = folder
        self.enter = stack.enter_context
        self.secret = secrets.token_hex(8)
        self.values = {"folder": folder, "secret": self.secret, "closed": reserve_port()}
        self.contexts = {}
        self._create_files()
        self._start_nginx()
        self._start_proxies()
        self._start_sites()
        self._start_mail_and_databases()
        self._start_scripts()
        self._start_dns()

    def fill(self, text):
        for name, value in self.values.items():
            text = text.replace(f"@{name}@", str(value))
        return text

    def write(self, name, text):
        (self.folder / name).write_text(self.fill(text))
        return self.folder / name

    def reserve(self, name):
        self.values[name] = reserve_port()
        return self.values[name]

    def _create_files(self):
        ca = Authority()
        other = Authority("other")
        leaves = {
            "valid": ca.leaf(),
            "expired": ca.leaf(end=timedelta(minutes=-1)),
            "misnamed": ca.leaf(["other.test"]),
            "foreign": other.leaf(),
        }
        for name, leaf in leaves.items():
            (self.folder / name).mkdir()
            self.contexts[name] = server_context(leaf, self.folder / name)
            settings = f"ssl_certificate {name}/cert.pem; ssl_certificate_key {name}/key.pem; include pages.conf;"
            self.write(f"{name}/tls.conf", settings)
        self.write("ca", ca.root)
        self.write("foreign/ca", other.root)
        self.write("secret", "@secret@\n")
        self.write("order", '{"order": 1}')
        self.write("users", "probe:{PLAIN}@secret@")
        self.write("others", "probe:{PLAIN}new-@secret@")

    def _start_nginx(self):
        ports = [self.reserve(name) for name in ("web", "valid", "tls12", "mutual", "expired", "foreign", "misnamed")]
        self.write("pages.conf", PAGES)
        self.enter(serve(ports[-1], "nginx", "-e", "stderr", "-p", self.folder, "-c", self.write("nginx.conf", NGINX)))

    def _start_proxies(self):
        port = self.reserve("proxy")
        ports = "".join(f"ConnectPort @{name}@\n" for name in ("valid", "expired", "closed"))
        file = self.write("proxy.conf", f"Listen {HOST}\nPort {port}\nLogLevel Critical\nTimeout 60\n{ports}")
        self.enter(serve(port, "tinyproxy", "-d", "-c", file))
        self.values["guard"] = self.enter(serve_tunnels(f"Bearer {self.secret}")).port

    def _start_sites(self):
        login = f"Basic {base64.b64encode(f'probe:{self.secret}'.encode()).decode()}"
        token = reply(200, json.dumps({"access_token": self.secret}), "Content-Type: application/json")
        packed = gzip.compress(b"welcome")
        pages = {
            "/token": lambda request: token if request.headers["Authorization"] == login else reply(401),
            "/order": lambda request: reply(
                200 if (request.method, request.body) == ("POST", b'{"order": 1}') else 400
            ),
            "/read": lambda request: reply(200 if request.method == "GET" else 405),
            "/ordered": reply(303, "", "Location: /read"),
            "/repeated": reply(307, "", "Location: /order"),
            "/packed": reply(200, packed, "Content-Encoding: gzip"),
            "/damaged": reply(200, packed[:10] + bytes(20), "Content-Encoding: gzip"),
            "/cut": reply(200, packed[:-6], "Content-Encoding: gzip"),
            "/unmarked": reply(200, packed),
        }
        self.values["app"] = self.enter(serve_site(pages)).port

    def _start_mail_and_databases(self):
        for name, leaf in {"valid": "valid", "expired": "expired", "plain": "valid"}.items():
            has_tls = name != "plain"
            files = (self.folder / leaf / "cert.pem", self.folder / leaf / "key.pem")
            port = self.reserve(f"smtp_{name}")
            options = ["--tlscert", files[0], "--tlskey", files[1]] if has_tls else []
            self.enter(serve(port, "aiosmtpd", "-n", "-l", f"{HOST}:{port}", *options))
            port = self.reserve(f"imap_{name}")
            settings = DOVECOT.format(folder=self.folder, port=port, leaf=leaf, ssl="yes" if has_tls else "no")
            self.enter(serve(port, "dovecot", "-F", "-c", self.write(f"{port}.conf", settings)))
            options = ["--ssl=on", "--ssl_cert_file=cert.pem", "--ssl_key_file=key.pem"] if has_tls else []
            self.values[f"pg_{name}"] = self.enter(serve_postgres("host all all all md5", *options, files=files)).port

    def _start_scripts(self):
        scripts = {
            "irc": ["NICK probe\r\n", b"PING :4711\r\n", "PONG 4711\r\n", b":irc.test 001 probe\r\n"],
            "irc_full": ["NICK probe\r\n", b"ERROR :full\r\n"],
            "irc_taken": ["NICK probe\r\n", b"PING :1\r\n", "PONG 1\r\n", b":irc.test 433 probe\r\n"],
            **{f"amqp_{name}": [context, "PROBE!\r\n", b"AMQP\0\0\x09\x01"] for name, context in self.contexts.items()},
        }
        for name, script in scripts.items():
            self.values[name] = self.enter(responders.tcp(talk(*script)))
        crowded = self.enter(socket.create_server((HOST, 0), backlog=0))
        self.enter(socket.create_connection(crowded.getsockname()))
        self.values["dropping"] = crowded.getsockname()[1]

    def _start_dns(self):
        zones = {
            "dns": _create_zone("A 192.0.2.1"),
            "dns_mixed": _create_zone("A 192.0.2.1", "A 10.0.0.1"),
            "dns_leaking": _create_zone("A 192.0.2.1", glue="10.0.0.53"),
            "dns_soa": _create_zone("SOA ns.test. mail.test. 1 2 3 4 5"),
            "dns_empty": _create_zone(),
            "dns_missing": _create_zone(rcode=3),
            "dns_refusing": _create_zone(rcode=5),
        }
        for name, zone in zones.items():

            def over_tcp(connection, zone=zone):
                wire = zone(connection.recv(int.from_bytes(connection.recv(2)), socket.MSG_WAITALL))
                connection.sendall(len(wire).to_bytes(2) + wire)

            self.values[name] = self.enter(server(lambda own, data, sender, zone=zone: own.sendto(zone(data), sender)))
            self.values[f"tcp_{name}"] = self.enter(responders.tcp(over_tcp))


def _create_zone(*records, rcode=0, glue="192.0.2.53"):
    def respond(query):
        response = answer(query, *records, rcode=rcode)
        response.authority.append(dns.rrset.from_text("test.", 30, "IN", "NS", "ns.test."))
        response.additional.append(dns.rrset.from_text("ns.test.", 30, "IN", "A", glue))
        return response.to_wire()

    return respond
