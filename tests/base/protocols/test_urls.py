"""Test the URLs of servers."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.protocols.urls import SCHEMES, MongoOptions, ServerUrl, parse_url


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("postgres://app:canary@db/shop", ServerUrl("db", 5432, "postgres", user="app", database="shop")),
        ("postgresql+psycopg://app:can@ry@db:6432", ServerUrl("db", 6432, "postgres", user="app")),
        (
            "jdbc:postgresql://db/shop?user=app&password=canary&sslmode=verify-full",
            ServerUrl("db", 5432, "postgres", user="app", database="shop", tls_mode="verify"),
        ),
        ("mariadb://app:canary@db/shop?password=canary", ServerUrl("db", 3306, "mysql")),
        ("rediss://canary@cache/0", ServerUrl("cache", 6379, "rediss")),
        ("grpc://api:50051/shop.Orders/Delete", ServerUrl("api", 50051, "grpc", "/shop.Orders/MeshkitTrace")),
        ("dns://10.0.0.10/db.example", ServerUrl("10.0.0.10", 53, "dns", "/db.example")),
        (
            "mongodb://app:canary@a,b:1/shop?replicaSet=rs0",
            ServerUrl("a", 27017, "mongodb", mongo=MongoOptions((("b", 1),), replica_set="rs0")),
        ),
        ("mongodb+srv://db.example", ServerUrl("db.example", 27017, "mongodbs", mongo=MongoOptions(uses_srv=True))),
        ("web:80/healthz", ServerUrl("web", 80, "", "/healthz")),
    ],
)
def test_url_is_parsed_without_password(text, expected):
    assert parse_url(text) == expected


@given(
    scheme=st.sampled_from(sorted(SCHEMES.keys() - {"http", "https", "h2", "h2c"})),
    form=st.sampled_from(["app:{}@db:1/shop", ":{}@db:1", "db:1/shop?password={}"]),
    parts=st.lists(st.sampled_from(["canary", "@", "/", ":", "?", "#", "1", "%", "[", ";"]), max_size=6),
)
def test_password_with_any_characters_is_never_kept(scheme, form, parts):
    try:
        result = repr(parse_url(f"{scheme}://{form.format(''.join(parts))}"))
    except ValueError as error:
        result = str(error)
    assert "canary" not in result
