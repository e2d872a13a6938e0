"""Create JWTs for exposures that require them."""

import base64
import json

from cryptography.hazmat.primitives.asymmetric import ed25519

from meshkit.base.model.exposure import Jwt

ISSUER = "https://login.example"


def create():
    """Return an exposure's settings with a new key, and a valid token."""
    key = ed25519.Ed25519PrivateKey.generate()
    public = {"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": _encode(key.public_key().public_bytes_raw())}
    text = ".".join(_encode(json.dumps(each).encode()) for each in ({"alg": "EdDSA"}, {"iss": ISSUER}))
    return Jwt(ISSUER, keys=json.dumps({"keys": [public]})), f"{text}.{_encode(key.sign(text.encode()))}"


def _encode(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
