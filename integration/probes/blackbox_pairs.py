"""Generate pairs of a module of blackbox_exporter and a server's behavior from a seed, and run those servers."""

import base64
import gzip
import json
import random
import socket
import zlib
from dataclasses import dataclass, field
from http.cookies import SimpleCookie

import dns.flags
import dns.message
import dns.rrset

from meshkit.probes.blackbox import blackbox_modules
from probes import responders
from probes.authority import Authority, server_context
from probes.mechanisms.test_udp import server
from probes.sites import reply, serve_site, talk

SECRET = "made-up-7x9k2m4q"
BASIC = f"Basic {base64.b64encode(f'probe:{SECRET}'.encode()).decode()}"

BODIES = [
    "ok",
    "OK\n",
    "ok\n",
    "status: up\nerror: 0\n",
    "größe 12",
    "",
    "<p>fine</p>" * 9000,
    "v1.10 ٣ {,2}",
    "a\nERROR",
]
BODY_PATTERNS = [
    *("ok", "(?i)^ok$", "^ok$", "(?m)^status: up$", ".*error.*", "(?s)up.*0", "up.*0", r"gr\w+e", r"\d+\z", r"\s\d\s"),
    *(
        "[[:upper:]]{5}",
        r"\Qv1.10\E",
        "a\n(?i)error|FINE",
        "(?i)GRÖ\\w",
        r"\x{F6}",
        "{,2}",
        r"(?<n>\bfine\b).*</p>$",
        "^+ok",
    ),
]
RECORDS = ["A 192.0.2.1", "A 192.0.2.2", "A 10.0.0.1", "AAAA 2001:db8::1", 'TXT "v=1 a"', "MX 10 mail.test."]
RECORD_PATTERNS = [
    r".*\t192\.0\.2\..*",
    "10.0.0",
    "\tIN\tA\t",
    r"\s30\s",
    "mail.test.$",
    "v=1 a",
    "IN A",
    "(?i)aaaa",
    "NS",
]
SCRIPTS = {
    "ssh": [b"SSH-2.0-Test\r\n"],
    "pop": [b"+OK ready\r\n", "QUIT\n", b"+OK bye\r\n"],
    "irc": ["NICK probe\n", b"NOTICE a\r\nPING :4711\r\n", "PONG 4711\n", b":irc.test 001 probe\r\n"],
    "login": [b"220 ready\r\n", f"PASS {SECRET}\r\n", b"230 welcome\r\n"],
    "bytes": ["\x00\xd2\n", b"S\x00"],
    "closes": [],
}
CONVERSATIONS = [
    [],
    [{"expect": "^SSH-2.0-"}],
    [{"expect": r"^\+OK"}, {"send": "QUIT"}, {"expect": "bye$"}],
    [{"expect": "^+OK"}],
    [{"send": "NICK probe"}, {"expect": "PING :(?P<id>[^ ]+)", "send": "PONG $id"}, {"expect": "^:[^ ]+ 001"}],
    [{"expect": r"^\d{3} ", "send": f"PASS {SECRET}\r"}, {"expect": "^230"}],
    [{"send": b"\x00\xd2"}, {"expect_bytes": "S"}],
]


@dataclass
class Response:
    """One response of a chain. It is 401 or 403 unless the request has what it needs."""

    site: str
    status: int
    body: str
    headers: list
    needs: dict
    coding: str = ""
    names_coding: bool = True
    version: str = "1.1"


@dataclass
class Pair:
    """A module and its target. The importer's ``excuses`` apply to the server's behavior."""

    module: dict
    target: str
    behavior: object
    excuses: set = field(default_factory=set)


def choose_some(rng, items, most=2):
    return rng.sample(items, rng.randint(1, most))


def choose_options(rng, chances):
    """Return each group of options with its probability."""
    return {key: value for chance, group in chances if rng.random() < chance for key, value in group.items()}


class Pairs:
    """The servers, and the pairs by the name of their module."""

    def __init__(self, folder, stack):
        self.found = {}
        self.folder = folder
        ca = Authority()
        (folder / "ca").write_text(ca.root)
        (folder / "secret").write_text(f"{SECRET}\n")
        contexts = {"plain": None, "other": None}
        for name, leaf in {"secure": ca.leaf(), "foreign": Authority("other").leaf()}.items():
            (folder / name).mkdir()
            contexts[name] = server_context(leaf, folder / name)
        enter = stack.enter_context
        self.sites = {name: enter(serve_site(self._respond, context)).url for name, context in contexts.items()}
        self.scripts = {name: enter(responders.tcp(talk(*script))) for name, script in SCRIPTS.items()}
        self.scripts |= {
            f"{name} with TLS": enter(responders.tcp(talk(contexts["secure"], *script)))
            for name, script in SCRIPTS.items()
        }
        self.dns_ports = {
            "udp": enter(server(lambda own, data, sender: own.sendto(self._resolve(data), sender))),
            "tcp": enter(responders.tcp(self._resolve_over_tcp)),
        }

    def add(self, seed):
        rng = random.Random(seed)  # noqa: S311 - the pairs must be the same in every run
        name = f"pair{seed}"
        create = rng.choices([self._create_http, self._create_dns, self._create_tcp], [14, 5, 1])[0]
        self.found[name] = create(rng, name)

    def _create_http(self, rng, name):
        login, needs = self._choose_login(rng)
        options = login | choose_options(rng, self._list_http_options(rng))
        options["headers"] = options.get("headers", {}) | choose_options(
            rng, [(0.2, {"Cookie": "lang=en"}), (0.2, {"SOAPAction": "a"}), (0.1, {"Connection": "keep-alive"})]
        )
        chain = self._create_chain(rng, options, needs)
        module = {"prober": "http", "http": options}
        return Pair(module, f"{self.sites[chain[0].site]}/{name}/0", chain, _list_excuses(options, chain))

    def _choose_login(self, rng):
        """Return the options of a login, and the headers that it sends."""
        bearer = {"Authorization": f"Bearer {SECRET}"}
        secret = rng.choice([SECRET] * 4 + ["wrong-7x9k2m4q"])
        oauth2 = {"client_id": "probe", "client_secret": secret, "token_url": f"{self.sites['foreign']}/token"}
        logins = [
            ({"basic_auth": {"username": "probe", "password": secret}}, {"Authorization": BASIC}),
            ({"basic_auth": {"username": "probe", "password_file": f"{self.folder}/secret"}}, {"Authorization": BASIC}),
            ({"bearer_token": secret}, bearer),
            ({"authorization": {"credentials_file": f"{self.folder}/secret"}}, bearer),
            ({"authorization": {"type": "Token", "credentials": secret}}, {"Authorization": f"Token {SECRET}"}),
            ({"headers": {"X-Api-Key": secret}}, {"X-Api-Key": SECRET}),
            ({"http_headers": {"X-Api-Key": {"secrets": [secret]}}}, {"X-Api-Key": SECRET}),
            ({"oauth2": oauth2 | {"tls_config": {"insecure_skip_verify": rng.random() < 0.8}}}, bearer),
        ]
        return rng.choice(logins) if rng.random() < 0.4 else ({}, {})

    def _list_http_options(self, rng):
        def create_header_match():
            pattern = rng.choice(["^a$", "(?i)B", ".*", "c"])
            return [
                {"header": rng.choice(["x-mode", "Set-Cookie"]), "regexp": pattern, "allow_missing": rng.random() < 0.6}
            ]

        statuses = rng.choice([[], [200], [200, 301, 302], [200, 204, 401], [302, 307], [200, 503]])
        return [
            (0.4, {"valid_status_codes": statuses}),
            (0.15, rng.choice([{"follow_redirects": False}, {"no_follow_redirects": True}])),
            (0.2, {"method": rng.choice(["POST", "PUT"]), "body": rng.choice(["{}", f'{{"a":1,"token":"{SECRET}"}}'])}),
            (0.3, {"fail_if_body_matches_regexp": choose_some(rng, BODY_PATTERNS)}),
            (0.2, {"fail_if_body_not_matches_regexp": choose_some(rng, BODY_PATTERNS, 1)}),
            (0.15, {"fail_if_header_matches": create_header_match()}),
            (0.15, {"fail_if_header_not_matches": create_header_match()}),
            (0.1, {rng.choice(["fail_if_ssl", "fail_if_not_ssl"]): True}),
            (0.1, {"compression": rng.choice(["gzip", "deflate", "identity"])}),
            (0.1, {"body_size_limit": rng.choice(["1KB", "1MiB"])}),
            (0.2, {"valid_http_versions": ["HTTP/1.1", "HTTP/2.0"]}),
            (
                0.2,
                {
                    "preferred_ip_protocol": rng.choice(["ip4", "ip4", "ip6"]),
                    "ip_protocol_fallback": rng.random() < 0.7,
                },
            ),
            (0.9, {"tls_config": rng.choice([{"ca_file": f"{self.folder}/ca"}, {"insecure_skip_verify": True}])}),
        ]

    def _create_chain(self, rng, options, login):
        site = rng.choice(["plain", "plain", "secure"])
        length = rng.choices([1, 2, 3, 11, 12], [10, 6, 3, 1, 1])[0]
        coding = options.get("compression", "").replace("identity", "")
        cookies = {"lang": "en"} if "Cookie" in options["headers"] else {}
        chain = []
        for number in range(length):
            is_last = number == length - 1
            status = rng.choice([200] * 9 + [204, 401, 503] if is_last else [301, 302, 303, 307, 308])
            body = "" if status == 204 else rng.choice(BODIES if is_last else ["", "error: moved"])
            headers = [f"X-Mode: {value}" for value in rng.sample("abc", rng.randint(0, 2))]
            needs = choose_options(rng, [(0.7, login), (0.5, {"cookies": dict(cookies)})])
            if rng.random() < 0.3:
                headers.append(f"Set-Cookie: c{number}=a; Path=/")
                cookies[f"c{number}"] = "a"
            chain.append(Response(site, status, body, headers, needs))
            site = rng.choice(list(self.sites)) if rng.random() < 0.25 else site
        if chain[-1].status != 204:
            chain[-1].coding = rng.choice([coding] * 8 + ["", "gzip"])
        chain[-1].names_coding = rng.random() < 0.9
        chain[-1].version = rng.choice(["1.1"] * 15 + ["1.0"])
        return chain

    def _respond(self, request):
        if request.path == "/token":
            token = reply(200, json.dumps({"access_token": SECRET}), "Content-Type: application/json")
            return token if request.headers["Authorization"] == BASIC else reply(401)
        _, name, number = request.path.split("/")
        response, *later = self.found[name].behavior[int(number) :]
        needs = dict(response.needs)
        cookies = {key: each.value for key, each in SimpleCookie(request.headers["Cookie"] or "").items()}
        if not needs.pop("cookies", {}).items() <= cookies.items():
            return reply(403)
        if not needs.items() <= set(request.headers.items()):  # compares the case of names too
            return reply(401)
        headers = list(response.headers)
        if later:
            origin = "" if later[0].site == response.site else self.sites[later[0].site]
            headers.append(f"Location: {origin}/{name}/{int(number) + 1}")
        body = response.body.encode()
        if response.coding:
            body = gzip.compress(body) if response.coding == "gzip" else zlib.compress(body, wbits=-15)
            headers += [f"Content-Encoding: {response.coding}"] * response.names_coding
        return reply(response.status, body, *headers).replace(b"1.1", response.version.encode(), 1)

    def _create_dns(self, rng, name):
        keys = ["fail_if_matches_regexp", "fail_if_not_matches_regexp", "fail_if_all_match_regexp"]
        keys.append("fail_if_none_matches_regexp")
        chances = [
            (0.7, {"query_type": rng.choice(["A", "A", "AAAA", "TXT", "MX"])}),
            (0.3, {"valid_rcodes": choose_some(rng, ["NOERROR", "NXDOMAIN", "REFUSED"])}),
            (0.3, {"transport_protocol": "tcp"}),
            (0.2, {"recursion_desired": False}),
        ]
        for section, chance in {"answer": 0.7, "authority": 0.15, "additional": 0.15}.items():
            checks = {key: choose_some(rng, RECORD_PATTERNS) for key in choose_some(rng, keys, 1)}
            chances.append((chance, {f"validate_{section}_rrs": checks}))
        options = {"query_name": f"{name}.test", **choose_options(rng, chances)}
        behavior = {
            "rcode": rng.choice([0] * 7 + [2, 3, 5]),
            "records": rng.sample(RECORDS, rng.randint(0, 4)),
            "has_alias": rng.random() < 0.2,
            "has_authority": rng.random() < 0.5,
            "refuses_recursion": rng.random() < 0.1,
        }
        port = self.dns_ports[options.get("transport_protocol", "udp")]
        excuses = {blackbox_modules.SPACE_MATCHES} if "IN A" in str(options) else set()
        return Pair({"prober": "dns", "dns": options}, f"127.0.0.1:{port}", behavior, excuses)

    def _resolve(self, data):
        query = dns.message.from_wire(data)
        (question,) = query.question
        behavior = self.found[question.name[0].decode()].behavior
        response = dns.message.make_response(query)
        response.set_rcode(5 if behavior["refuses_recursion"] and query.flags & dns.flags.RD else behavior["rcode"])
        owner = "alias.test." if behavior["has_alias"] else question.name
        if behavior["has_alias"]:
            response.answer.append(dns.rrset.from_text(question.name, 30, "IN", "CNAME", owner))
        for kind, value in (record.split(" ", 1) for record in behavior["records"]):
            if question.rdtype.name in (kind, "ANY") and not response.rcode():
                response.answer.append(dns.rrset.from_text(owner, 30, "IN", kind, value))
        if behavior["has_authority"]:
            response.authority.append(dns.rrset.from_text("test.", 30, "IN", "NS", "ns.test."))
            response.additional.append(dns.rrset.from_text("ns.test.", 30, "IN", "A", "192.0.2.53"))
        return response.to_wire()

    def _resolve_over_tcp(self, connection):
        wire = self._resolve(connection.recv(int.from_bytes(connection.recv(2)), socket.MSG_WAITALL))
        connection.sendall(len(wire).to_bytes(2) + wire)

    def _create_tcp(self, rng, _name):
        place = rng.randrange(len(CONVERSATIONS))
        fitting = ["closes", "ssh", "pop", "ssh", "irc", "login", "bytes"][place]
        script = rng.choice([fitting, fitting, "ssh", "closes"])
        options = {"query_response": CONVERSATIONS[place]}
        if rng.random() < 0.4:
            script += " with TLS"
            options |= {"tls": True, "tls_config": choose_options(rng, [(0.8, {"ca_file": f"{self.folder}/ca"})])}
        return Pair({"prober": "tcp", "tcp": options}, f"127.0.0.1:{self.scripts[script]}", script)


def _list_excuses(options, chain):
    """Return the reported differences that a chain can cause."""
    last = chain[-1]
    has_compression = options.get("compression", "identity") != "identity"
    follows = options.get("follow_redirects", not options.get("no_follow_redirects"))
    causes = {
        blackbox_modules.LOGIN_STAYS: len({each.site for each in chain}) > 1,
        blackbox_modules.LOOP_FAILS: len(chain) > 11,
        blackbox_modules.REDIRECT_IS_NOT_FOLLOWED: len(chain) > 1 and not follows,
        blackbox_modules.BODY_IS_DECODED: last.coding and not has_compression,
        blackbox_modules.ENCODING_IS_NEEDED: not last.names_coding or last.coding != options.get("compression"),
        blackbox_modules.VERSION_IS_CHOSEN: last.version == "1.0",
    }
    return {text for text, applies in causes.items() if applies}
