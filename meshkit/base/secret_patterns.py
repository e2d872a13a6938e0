"""Replace values that look like secrets, such as keys, tokens and passwords.

The regular expressions support JSON, YAML, HCL, XML, logs and nested combinations, in which quotes and line breaks may
be escaped. Constants such as ``true``, file names and environment variables are not replaced.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable


def _apart(word: str) -> str:
    r"""Return a pattern for a word that is not the end of a longer word, except in camel case and after ``\n``."""
    camel = rf"(?<=[a-z0-9](?-i:{word.capitalize()}))"
    return rf"{word}(?:(?<![A-Za-z0-9]{word})|(?<=\\[nrt]{word})|{camel})"


def _any_of(*words: str) -> str:
    """Return a pattern that matches one of these patterns, each of which must start with a plain letter.

    It first looks ahead for those letters, which halves the time of a search.
    """
    return f"(?=[{''.join(word[0] for word in words)}])(?:{'|'.join(words)})"


def _name_keys(*kinds: str) -> list[str]:
    return [f"{kind}[_-]?key" for kind in kinds]


PASSWORDS = _any_of(
    "pass(?:word|wd|phrase|code)",
    "secret[_-]?id",
    "client[_-]?secret",
    *_name_keys("api", "access", "account", "private", "gossip"),
    "access[_-]?key[_-]?id",
)
SHORT = rf"{_apart('pwd')}|{_apart('pass')}(?<![A-Za-z] pass)"
"""Words for passwords that can also have another meaning, as in "second pass: 3 files"."""

TOKENS = r"token|secret|encrypt"
"""Words in the names of secret fields that also precede colons in Consul's log, as in "resolving token: error"."""

APART = _any_of(*map(_apart, TOKENS.split("|")))
KEYS = _any_of(
    *_name_keys("secret", "encryption", "signing", "master", "auth", "shared", "storage", "session", "hmac"),
    "credentials?",
)
"""Names of fields that contain either a secret, or only the name of a file or key, as in Helm's values."""

BLANKS = r"(?:\s|\\+[nrt])*"
QUOTE = r"\\*[\"']"
OPEN = rf"(?P<quote>{QUOTE})"
MARKS = rf"(?:{QUOTE})?\s*[:=]\s*(?:\[\s*(?={QUOTE}))?"
"""Pattern for the characters between a field's name and its value, such as a colon or an equals sign."""

NOTHING = (
    r"<redacted|\$[({]"
    r"|(?:true|false|null|none|(?-i:\$[A-Z][A-Z0-9_]*))(?![^\s\"'\\,;&}\])])"
)
OUTSIDE = r"\s|[{}()\[\],;:]+(?:[\s\"'\\]|$)"
"""Pattern for characters after a closing quote, as in {"error": "no password:", "code": 1}."""

QUOTED = rf"(?!{NOTHING}|{OUTSIDE})(?:(?!(?<!\\)(?P=quote))[^\n]){{4,}}"
BARE = rf"(?!{NOTHING})[^\s\"'\\{{}}\[\],&;<>()]"
VALUE = rf"(?(quote){QUOTED}|{BARE}{{4,}})"
PATH = r"(?-i:/[a-z._/-]*)(?=[\s\"'\\,;]|$)"
"""Pattern for the path of a directory, as in PWD=/consul."""

BLOCK = r"[|>][+-]?[ \t]*\n[ \t]+)[^\n]+(?:\n[ \t]+(?![\w.-]+:|- )[^\n]+)*"
"""Pattern for a multi-line YAML value, which starts with ``|`` or ``>``."""

PRIVATE_KEY = (
    r"()-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?:[\w+/=:,.\-\s\\]{0,8192}?-----END [A-Z ]*PRIVATE KEY[A-Z ]*-----"
    r"|(?:(?:\s|\\[nr])*[A-Za-z0-9+/=]{16,})*)"  # a truncated key
)

END_OF_KEY = r"()\A(?:[A-Za-z0-9+/=]{1,76}\r?\n){1,200}-----END [A-Z ]*PRIVATE KEY[A-Z ]*-----"
"""Pattern for a log that begins within a private key, because Kubernetes has sent only its last lines."""


def _encode(text: str) -> str:
    """Return a pattern that finds a text within base64 data, regardless of the text's position."""
    forms = (base64.b64encode(b"\0" * shift + text.encode()).decode() for shift in range(3))
    return "|".join(form[start : len(form) // 4 * 4 - 4] for form, start in zip(forms, (0, 2, 3), strict=True))


ENCODED_KEY = rf"()LS0tLS1CRUdJTi(?=[A-Za-z0-9+/]*(?:{_encode('PRIVATE KEY')}))[A-Za-z0-9+/]+={{0,2}}"
"""Pattern for a base64-encoded PEM file with a private key, as in kubeconfigs and Kubernetes Secrets."""

ENCODED_JSON = r"()(?<![A-Za-z0-9+/])(?:ZXlK|eyJhdXRocyI6)[A-Za-z0-9+/]{32,}={0,2}"
"""Pattern for a base64-encoded JWT or Docker configuration."""

JWT = rf"(){_apart('eyJ')}[A-Za-z0-9_-]{{8,}}(?:\.[A-Za-z0-9_-]{{8,}}){{1,4}}(?:\.[A-Za-z0-9_-]*)?"

PROVIDERS = (
    r"()(?<![A-Za-z0-9])(?:(?:AKIA|ASIA|ABIA|ACCA)[A-Z0-9]{16}|gh[pousr]_\w{36,}|github_pat_\w{22,}|glpat-[\w-]{20,}"
    r"|xox[a-z]-[\w-]{10,}|AIza[\w-]{35}|ya29\.[\w-]{20,}|[rs]k_(?:live|test)_\w{16,}|hv[sbr]\.[\w-]{24,}|npm_\w{36}"
    r"|dckr_pat_[\w-]{20,}|SG\.[\w-]{16,}\.[\w-]{16,}|[\w~.-]{3}\dQ~[\w~.-]{31,34})(?!\w)"
)
"""Pattern for tokens of AWS, GitHub, GitLab, Slack, Google, Stripe, Vault, npm, Docker, SendGrid and Azure.

Source: https://github.com/gitleaks/gitleaks/blob/master/config/gitleaks.toml
"""

HEADER = (
    rf"(?i)((?:authorization|x-consul-token|x-vault-token|cookie){MARKS}(?:{QUOTE})?)"
    r"(?:(?:bearer|basic|digest|token|api-?key|negotiate|aws4-hmac-sha256)\s+)?(?!<redacted)[^\s\"'\\,;]{4,}"
)
BEARER = r"(?i)(\bbearer\s+)(?=\S*\d)(?!<redacted)[\w.~+/-]{16,}=*"
COOKIE = r"[^\s\"'\\,;=<]{1,256}+=(?:<redacted: [^<>]*>|\\*\"[^\s\"'\\,;]*\\*\"|[^\s\"'\\,;<]*)"
COOKIES = rf"(?i)((?<!set-)cookie{MARKS}(?:{QUOTE})?){COOKIE}(?:;\s*{COOKIE})*"

NAMED = (
    rf"(?i)({_any_of('name', 'key')}(?<![\w-]name)(?<![\w-]key){MARKS}(?:{QUOTE})?"
    rf"(?:[\w.-]*(?:{PASSWORDS}|{TOKENS}|{SHORT}|{KEYS})[\w.-]{{0,32}}"
    rf"(?<!file)(?<!path)(?<!name)|authorization|cookie)(?:{QUOTE})?,?{BLANKS}(?:{QUOTE})?value{MARKS}{OPEN}?){VALUE}"
)
"""Pattern for a secret in separate ``name`` and ``value`` fields, as in environment variables and Envoy's headers."""

FLAG = r"(?i)(-(?:(?<![\w.-]-)|(?<=\\[nrt]-))-?[\w.-]*"
NO_ARGUMENT = r"(?-i:(?!--?[a-z]|/[a-z]+/))"
"""Pattern that prevents a match if an option is followed by another option or a path instead of a secret."""

FORMS = tuple(
    (name, re.compile(pattern))
    for name, pattern in (
        ("private key", PRIVATE_KEY),
        ("private key", END_OF_KEY),
        ("private key", ENCODED_KEY),
        ("encoded secret", ENCODED_JSON),
        ("JWT", JWT),
        ("header", COOKIES),
        ("header", HEADER),
        ("header", BEARER),
        ("field", NAMED),
        ("field", rf"(?i)((?:{PASSWORDS}|{SHORT}|{APART}){MARKS}{BLOCK}"),
        ("field", rf"(?i)((?:{PASSWORDS}){MARKS}{OPEN}?){VALUE}"),
        ("field", rf"(?i)((?:{SHORT}){MARKS}{OPEN}?)(?!{PATH}){VALUE}"),
        ("field", rf"(?i)((?:{KEYS}){MARKS}{OPEN}?)(?=[^\s\"']*\d)(?=[^\s\"']{{8}}){VALUE}"),
        ("field", rf"(?i)((?:{APART})(?:{MARKS}{OPEN}|{MARKS}(?<!: )|{QUOTE}\s*:\s*)){VALUE}"),
        ("field", rf"(?i)((?:{APART}): )(?=\S*\d){BARE}{{8,}}"),
        ("field", rf"(?i)(<[\w:.-]*(?:{PASSWORDS}|{SHORT}|{APART})>)(?!<redacted)[^<>\s]{{4,}}"),
        ("field", rf"(?i)((?:password|identified by)\s+{OPEN}){QUOTED}"),  # SQL
        ("argument", r"(?i)(--from-literal[= ][\w.-]+=)(?!<redacted)[^\s\"']{4,}"),
        ("argument", rf"{FLAG}(?:{PASSWORDS}|{TOKENS}|{SHORT}){QUOTE}(?:,|\s|\\+[nrt])*{OPEN}){NO_ARGUMENT}{QUOTED}"),
        ("argument", rf"{FLAG}(?:{PASSWORDS}|{SHORT})[ \t]+{OPEN}?){NO_ARGUMENT}{VALUE}"),
        ("argument", rf"{FLAG}(?:{TOKENS})[ \t]+{OPEN}?){NO_ARGUMENT}(?=\S*\d|\S{{16}}){VALUE}"),
        ("argument", r"((?<!\S)(?:-u|--user)[= ][\"']?[\w.@-]+:)(?!<redacted|\d+(?:\s|$))[^\s\"']{4,}"),  # curl
        ("password in a URL", r"(://[^\s/@:\"']*:)(?!<redacted)[^\s/@\"']+(?=@)"),
        ("signature in a URL", r"(?i)([?&](?:x-amz-)?(?:sig|signature|security-token)=)(?!<redacted)[^\s&\"'\\]{4,}"),
        ("known format", PROVIDERS),
    )
)
"""Kinds of secrets, and a pattern for each kind.

The first group of a pattern matches text that is kept, such as a field's name.
"""

TOKENS_BLOCK = re.compile(rf"{_apart('tokens')}(?:{QUOTE})?\s*[:=]?{BLANKS}{{(?:[^{{}}]++|{{[^{{}}]*}})*+")
IN_BLOCK = re.compile(rf"((?<!\w)\w++(?<!accessor_id){MARKS}{OPEN}){QUOTED}")
"""Pattern for a token in Consul's ``acl.tokens``, where field names such as ``agent`` don't look like secrets."""

KIND = re.compile(rf"kind{MARKS}(?:{QUOTE})?(\w+)")
MANIFEST_DATA = re.compile(
    rf"(?<![A-Za-z])(?:stringData|data)(?:{QUOTE})?\s*:{BLANKS}(?:{{[^{{}}]*}}|[\w.-]+:[^\n]*(?:\n[ \t]+[^\n]*)*)"
)
ENTRY = re.compile(rf"((?<![\w.-])[\w.-]+{MARKS}{OPEN}?){VALUE}")
"""Pattern for an entry in the data of a Kubernetes Secret."""

NEAR = 500


def replace(text: str, write: Callable[[str], str]) -> str:
    """Return the text, with each value that looks like a secret replaced by the result of ``write(kind)``."""
    text = TOKENS_BLOCK.sub(lambda block: _sub("field", IN_BLOCK, block[0], write), text)
    text = MANIFEST_DATA.sub(
        lambda block: _sub("field", ENTRY, block[0], write) if _is_secret(block) else block[0], text
    )
    for name, pattern in FORMS:
        text = _sub(name, pattern, text, write)
    return text


def _is_secret(data: re.Match[str]) -> bool:
    """Return whether data in a manifest belongs to a Secret, based on the nearest ``kind`` before or after the data."""
    before = KIND.findall(data.string, max(0, data.start() - NEAR), data.start())
    after = KIND.search(data.string, data.end(), data.end() + NEAR)
    return "Secret" in (*before[-1:], after and after[1])


def _sub(name: str, pattern: re.Pattern[str], text: str, write: Callable[[str], str]) -> str:
    return pattern.sub(lambda found: found[1] + write(name), text)
