"""Several OIDC issuers with their own rules, configured by an AuthenticationConfiguration."""

import secrets
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml

from pybernetes.cluster.pki import issuer
from pybernetes.component.clock import FakeClock, SystemClock
from pybernetes.machinery.errors import Unauthorized
from pybernetes.services.apiserver.auth.authn import Authenticators
from pybernetes.services.apiserver.auth.external_authenticators import external_authenticators
from pybernetes.services.apiserver.settings.options import AuthenticationOptions
from tests.support.identity_provider import IdentityProvider, identity_provider
from tests.support.waiting import eventually

API_AUDIENCE = "https://kubernetes.default.svc"


@pytest.fixture(scope="module")
def providers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[IdentityProvider]]:
    directory = tmp_path_factory.mktemp("issuers")
    files = issuer.issue(issuer.make_ca(directory), "issuer", [], ["127.0.0.1"], directory)
    with identity_provider(files) as first, identity_provider(files) as second:
        first.directory = directory
        yield [first, second]


def settings(providers: list[IdentityProvider]) -> dict[str, Any]:
    first, second = providers
    ca_pem = (first.directory / "ca.crt").read_text()
    second.issuer = "https://issuer.example"
    return {
        "kind": "AuthenticationConfiguration",
        "apiVersion": "apiserver.config.k8s.io/v1",
        "anonymous": {"enabled": True, "conditions": [{"path": "/livez"}]},
        "jwt": [
            {
                "issuer": {
                    "url": first.url,
                    "certificateAuthority": ca_pem,
                    "audiences": ["a", "b"],
                    "audienceMatchPolicy": "MatchAny",
                },
                "claimValidationRules": [
                    {"expression": "claims.hd == 'acme.io'", "message": "not of acme.io"}
                ],
                "claimMappings": {
                    "username": {"expression": "claims.sub + ':first'"},
                    "groups": {"expression": "claims.roles.split(',')"},
                    "uid": {"claim": "sub"},
                    "extra": [{"key": "acme.io/team", "valueExpression": "claims.team"}],
                },
                "userValidationRules": [
                    {
                        "expression": "!user.username.startsWith('system:')",
                        "message": "reserved",
                    }
                ],
            },
            {
                "issuer": {
                    "url": "https://issuer.example",
                    "discoveryURL": f"{second.url}/.well-known/openid-configuration",
                    "certificateAuthority": ca_pem,
                    "audiences": ["c"],
                },
                "claimMappings": {
                    "username": {"claim": "email", "prefix": ""},
                    "groups": {"claim": "roles", "prefix": "oidc:"},
                },
            },
        ],
    }


@pytest.fixture
async def authenticators(
    providers: list[IdentityProvider], tmp_path: Path
) -> AsyncIterator[Authenticators]:
    file = tmp_path / "authentication.yaml"
    file.write_text(yaml.safe_dump(settings(providers)))
    async with AsyncExitStack() as stack:
        options = AuthenticationOptions(authentication_config=file)
        tokens, anonymous = external_authenticators(options, SystemClock(), API_AUDIENCE, stack)
        assert anonymous == {"enabled": True, "conditions": [{"path": "/livez"}]}
        yield Authenticators(tokens, [API_AUDIENCE])


async def test_cel_expressions_validate_claims_and_map_them_to_users(
    authenticators: Authenticators, providers: list[IdentityProvider]
) -> None:
    claims = {"sub": "jane", "aud": "b", "hd": "acme.io", "roles": "dev,ops", "team": ["blue"]}
    user = (await authenticators.identify(providers[0].token(**claims), ())).user
    assert (user.name, user.uid) == ("jane:first", "jane")
    assert user.groups == ("dev", "ops", "system:authenticated")
    assert user.extra == (("acme.io/team", ("blue",)),)
    for overrides, message in (
        ({"hd": "other"}, "not of acme.io"),
        ({"sub": "system:admin"}, "reserved"),
        ({"aud": "c"}, "verify token"),
    ):
        with pytest.raises(Unauthorized, match=message):
            await authenticators.identify(providers[0].token(**{**claims, **overrides}), ())


async def test_discovery_url_may_differ_from_the_issuer_url(
    authenticators: Authenticators, providers: list[IdentityProvider]
) -> None:
    second = providers[1]
    user = (await authenticators.identify(second.token(aud="c", email="jo@acme.io"), ())).user
    assert user.name == "jo@acme.io"
    with pytest.raises(Unauthorized, match="email not verified"):
        await authenticators.identify(
            second.token(aud="c", email="jo@acme.io", email_verified=False), ()
        )
    with pytest.raises(Unauthorized, match="invalid bearer token"):
        await authenticators.identify(second.token(iss="https://nobody.example"), ())
    forged = providers[0].token(iss=second.issuer, aud="c", email="jo@acme.io")
    with pytest.raises(Unauthorized, match="verify token"):
        await authenticators.identify(forged, ())


async def test_null_claims_are_read_as_in_go(
    authenticators: Authenticators, providers: list[IdentityProvider]
) -> None:
    claims = {"aud": [None, "c"], "email": "jo@acme.io", "roles": None, "nbf": None}
    user = (await authenticators.identify(providers[1].token(**claims), ())).user
    assert (user.name, user.groups) == ("jo@acme.io", ("system:authenticated",))
    for overrides in ({"exp": None}, {"exp": 1}, {"exp": "inf"}, {"aud": None}, {"nbf": 2**40}):
        with pytest.raises(Unauthorized, match="verify token"):
            await authenticators.identify(providers[1].token(**claims | overrides), ())


async def test_authentication_config_is_reloaded(
    authenticators: Authenticators, providers: list[IdentityProvider], tmp_path: Path
) -> None:
    file = tmp_path / "authentication.yaml"
    second = providers[1]
    tree = yaml.safe_load(file.read_text())
    tree["jwt"][1]["claimMappings"]["username"]["prefix"] = "new:"
    file.write_text(yaml.safe_dump(tree))

    async def username() -> str:
        token = second.token(aud="c", email="jo@acme.io", jti=secrets.token_hex())
        return (await authenticators.identify(token, ())).user.name

    await eventually(username, "new:jo@acme.io")  # the file is polled once per second


@pytest.mark.parametrize("change", [{"anonymous": {"enabled": False}}, {"colour": "red"}])
async def test_a_reload_that_is_invalid_or_changes_anonymous_access_is_refused_whole(
    providers: list[IdentityProvider], tmp_path: Path, change: dict[str, Any]
) -> None:
    file = tmp_path / "file.yaml"
    clock = FakeClock(datetime.now(UTC))
    tree = settings(providers)
    file.write_text(yaml.safe_dump(tree))
    async with AsyncExitStack() as stack:
        tokens, _ = external_authenticators(
            AuthenticationOptions(authentication_config=file), clock, API_AUDIENCE, stack
        )
        authenticators = Authenticators(tokens, [API_AUDIENCE])
        tree["jwt"][1]["claimMappings"]["username"]["prefix"] = "new:"
        for content, username in ((tree | change, "jo@acme.io"), (tree, "new:jo@acme.io")):
            file.write_text(yaml.safe_dump(content))
            clock.advance(2)
            token = providers[1].token(aud="c", email="jo@acme.io", jti=username)
            assert (await authenticators.identify(token, ())).user.name == username


@pytest.mark.parametrize("key_name", ["same", ""])
async def test_key_rotated_with_the_same_kid_is_refetched(
    providers: list[IdentityProvider], tmp_path: Path, key_name: str
) -> None:
    file = tmp_path / "file.yaml"
    second = providers[1]
    clock = FakeClock(datetime.now(UTC))
    file.write_text(yaml.safe_dump(settings(providers)))
    async with AsyncExitStack() as stack:
        tokens, _ = external_authenticators(
            AuthenticationOptions(authentication_config=file), clock, API_AUDIENCE, stack
        )
        authenticators = Authenticators(tokens, [API_AUDIENCE])
        for email in ("first@acme.io", "second@acme.io"):
            second.rotate(key_name)
            clock.advance(2)
            token = second.token(aud="c", email=email)
            assert (await authenticators.identify(token, ())).user.name == email


async def test_groups_may_be_a_distributed_claim(
    authenticators: Authenticators, providers: list[IdentityProvider]
) -> None:
    first, second = providers

    async def groups(access_token: str, source: str = "one") -> tuple[str, ...]:
        sources = {"one": {"endpoint": f"{second.url}/claims", "access_token": access_token}}
        token = second.token(
            aud="c", email="jo@acme.io", _claim_names={"roles": source}, _claim_sources=sources
        )
        return (await authenticators.identify(token, ())).user.groups[:-1]

    second.claims = {
        "own": second.token(aud="c", roles=["dev", "ops"]),
        "other-issuer": first.token(aud="c", roles="dev"),
        "forged": first.token(iss=second.issuer, aud="c", roles=["admins"]),
        "other-audience": second.token(aud="d", roles=["admins"]),
        "empty": second.token(aud="c"),
        "text": "no JWT",
    }
    assert await groups("own") == ("oidc:dev", "oidc:ops")
    assert await groups("other-issuer") == ("oidc:dev",)
    for access_token, message in (
        ("forged", "verify token"),
        ("other-audience", "verify token"),
        ("empty", 'does not contain the claim "roles"'),
        ("text", "not a JWT"),
        ("unknown", "404"),
    ):
        with pytest.raises(Unauthorized, match=message):
            await groups(access_token)
    with pytest.raises(Unauthorized, match="not in _claim_sources"):
        await groups("own", source="two")


def test_oidc_flag_without_an_issuer_is_rejected() -> None:
    options = AuthenticationOptions(oidc_groups_claim="groups")
    assert options.has_external_authenticators
    with pytest.raises(ValueError, match="oidc-issuer-url and oidc-client-id must be specified"):
        external_authenticators(options, SystemClock(), API_AUDIENCE, AsyncExitStack())
