"""Recognize credentials in the settings of probes, without refusing text that only mentions them."""

from __future__ import annotations

import base64
import re

_WORDS = (
    r"authorization|cookie|passw(?:or)?d?|secret|token|credential|(?:api|access|private)[-_]?key|signature|session|jwt"
)
_SECRET_NAME = re.compile(rf"(?:{_WORDS})s?(?:[-_]?(?:id|key|value|hash|\d))*$", re.IGNORECASE)
"""Names such as X-Api-Key or JSESSIONID. Any value is secret, unless it is a state."""

_RELATED_NAME = re.compile(rf"{_WORDS}|private", re.IGNORECASE)
"""Names such as sessionStore or X-Token-Prod. Only a value that looks random is secret."""

_KEY_NAME = re.compile(r"(?:^|[-_. ])(?:key|sig|code|auth|pwd|pass|access|appid|sid)$", re.IGNORECASE)
"""Names such as Ocp-Apim-Subscription-Key, which are secret if the value looks random."""

_PUBLIC_NAME = re.compile(r"idempotency|websocket|cache|partition|routing|public", re.IGNORECASE)

_STATE = re.compile(r"|[01]|true|false|null|none|yes|no|on|off|up|down|ok|healthy|valid|(?:en|dis)abled", re.IGNORECASE)
_KEY_OR_LOGIN = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY|[a-z0-9]://[^/?#\s]*@", re.IGNORECASE)
_SCHEME = re.compile(r"\b(bearer|basic)\s+([\w.~+/-]+)", re.IGNORECASE)
_FIELD = re.compile(r"""[\s{\["']*+([\w .-]++)["']?\s*:(?!//)[\s"']*((?:\$\{secret\}|[^"',}\n])*)""")
_INNER_FIELD = re.compile(r"""["'<]([\w.-]++)(?:["']\s*+:\s*+["']|>)([^"'<\n]*)""")
"""A string in JSON, or an element of XML."""
_TOKEN_IN_PATH = re.compile(r"/bot\d+:[\w-]{8}|/services/T\w+/B\w+/\w{12}|/api/webhooks/\d+/[\w-]{12}")
"""The URLs of Telegram's bots, and of the webhooks of Slack and Discord."""
_PARAMETER = re.compile(r"(?:[?&;]|^(?=[\w.-]++=))([^=?&;#]*)=([^&;#]*)")
_RANDOM = re.compile(r"(?=[\w.~+/%-]*\d)(?=[\w.~+/%-]*[a-z])[\w.~+/%-]{12}|[\w.~+/%-]{24}", re.IGNORECASE)
_LOGIN_COMMAND = re.compile(
    r"^(?:PASS|\S+ LOGIN \S+|AUTH(?! (?:TLS|SSL|LOGIN|PLAIN)\r?$)) \S", re.IGNORECASE | re.MULTILINE
)
"""The commands with which FTP, POP3, IRC, IMAP, SMTP and Redis send a password."""


def is_spoken_secret(text: str) -> bool:
    """Return whether the text of a conversation contains a credential. A line with the placeholder doesn't."""
    lines = [line for line in text.split("\n") if "${secret}" not in line]
    return any(_LOGIN_COMMAND.search(line) or is_sent_secret(line) for line in lines)


def is_sent_secret(text: str) -> bool:
    """Return whether a URL, header or body contains a credential."""
    if cookies := re.fullmatch(r"cookie\s*:((?:[^=;]+=[^;]*(?:;|$))+)\s*", text, re.IGNORECASE):
        pairs = _find_pairs(f";{cookies[1]}")
        return any(_is_secret_pair(name, value) or _RANDOM.search(value) for name, value in pairs)
    named = any(_is_secret_pair(name, value) for name, value in _find_pairs(text))
    return named or bool(_TOKEN_IN_PATH.search(text)) or is_expected_secret(text)


def is_expected_secret(text: str) -> bool:
    """Return whether text that a response must contain has a credential. Names alone don't count, as in "Password:"."""
    return bool(
        _KEY_OR_LOGIN.search(text)
        or any(_is_credential(scheme, value) for scheme, value in _SCHEME.findall(text))
        or any(_RELATED_NAME.search(name) and _RANDOM.search(value) for name, value in _find_pairs(text))
    )


def _is_secret_pair(name: str, value: str) -> bool:
    if "${secret}" in value:
        return False
    if _SECRET_NAME.search(name):
        return not _STATE.fullmatch(value)
    return bool(_KEY_NAME.search(name) and _RANDOM.search(value) and not _PUBLIC_NAME.search(name))


def _find_pairs(text: str) -> list[tuple[str, str]]:
    """Return the names and values of a leading ``name: value``, of fields in JSON or XML, and of all parameters."""
    field = _FIELD.match(text)
    pairs = [*([field.groups()] if field else []), *_INNER_FIELD.findall(text), *_PARAMETER.findall(text)]
    return [(name.strip(), value.strip()) for name, value in pairs]


def _is_credential(scheme: str, value: str) -> bool:
    """Return whether the word after Bearer or Basic is a credential instead of prose."""
    if scheme.lower() == "bearer":
        return bool(_RANDOM.search(value)) or not re.fullmatch(r"[A-Za-z][a-z-]*\.?|[A-Z]+", value)
    try:
        login = base64.b64decode(f"{value}==").decode()
    except ValueError:
        login = ""
    return (":" in login and login.isprintable()) or bool(_RANDOM.search(value))
