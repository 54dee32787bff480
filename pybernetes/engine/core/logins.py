"""Selects an image's registry credentials in the format of Docker's config.json. Pure.

A login has a scope: a registry, which may have wildcards, and optionally a path, such as
`*.example.com/team`.

`DockerConfig` reads the node's own config.json. `by_registry` and `matching` select among other
entries of that format, such as those of pull secrets. JSON is read as Go reads it: `first_value`
ignores trailing text, and `fields` returns an object with its keys in lower case.

Source: Kubernetes, pkg/credentialprovider/config.go and keyring.go; docker/cli, cli/config.
"""

import base64
import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field, replace
from fnmatch import translate
from typing import Any

from pybernetes.formats.go_json import fields, first_value
from pybernetes.primitives.dataclass import dataclass

from .references import HUB, Reference

HUB_LOGIN = f"index.{HUB}"
"""The key for Docker Hub in a Docker config file."""
HUB_SERVER = f"https://{HUB_LOGIN}/v1/"
"""The name under which credential helpers keep Docker Hub's login."""
TOKEN_USER = "<token>"
"""The user name with which a credential helper marks an identity token."""
HOST_CHARACTERS_MAX = 260
"""The length of the longest DNS name with a port.

A longer host pattern matches nothing. It is not compiled, so that it cannot bloat the cache of
`re`.
"""


@dataclass(frozen=True, slots=True)
class Login:
    """Credentials for a registry."""

    user: str = ""
    password: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
    """An identity token, in place of a password."""
    is_of_node: bool = False
    """Whether this is the node's own login, which serves every pull."""


@dataclass(frozen=True, slots=True)
class DockerConfig:
    """The credentials in Docker's config.json."""

    auths: Mapping[str, Any] = field(repr=False)
    helpers: Mapping[str, str]
    """Names of credential helpers by registry."""
    default_helper: str

    def helper_for(self, image: Reference) -> str:
        """Return the program that keeps the login for an image's registry; empty if none does."""
        helper = self.helpers.get(image.registry, self.default_helper)
        return f"docker-credential-{helper}" if helper else ""

    def logins_for(self, image: Reference) -> tuple[Login, ...]:
        """Return the logins for an image that are in the file itself. Raises ValueError."""
        logins = []
        for url, entry in self.auths.items():
            if not _scope_covers(_docker_scope(url), image.name):
                continue
            json_fields = _require_fields(entry, f"auths[{url}]")
            if login := _parse_login(json_fields):
                logins.append(replace(login, is_of_node=True))
            elif any(json_fields.get(secret) for secret in ("auth", "password", "registrytoken")):
                raise ValueError(f"auths[{url}] has no user:password and no identitytoken")
        return tuple(logins)


def docker_config(data: bytes) -> DockerConfig:
    """Parse Docker's config.json. Raises ValueError, with a message that quotes no secret."""
    document = first_value(data) if data.strip() else None
    json_fields = _require_fields(document, "the file")
    helpers = _require_object(json_fields.get("credhelpers"), "credHelpers")
    return DockerConfig(
        default_helper=_parse_helper_name(json_fields.get("credsstore") or ""),
        helpers={_docker_scope(url): _parse_helper_name(name) for url, name in helpers.items()},
        auths=_require_object(json_fields.get("auths"), "auths"),
    )


def _parse_helper_name(name: object) -> str:
    if name is None:
        return ""
    if not isinstance(name, str) or "/" in name or not name.isprintable():
        raise ValueError(f"{name!r} is not the name of a credential helper")
    return name


def helper_server(image: Reference) -> str:
    """Return the name under which a credential helper keeps the login for an image."""
    return HUB_SERVER if image.registry == HUB else image.registry


def helper_logins(output: bytes) -> tuple[Login, ...]:
    """Parse the output of a credential helper's `get`. Raises ValueError."""
    json_fields = _require_fields(first_value(output), "it")
    user = json_fields.get("username", "")
    secret = json_fields.get("secret", "")
    if not (isinstance(user, str) and isinstance(secret, str)):
        raise ValueError("Username or Secret is not a string")
    if not secret:
        return ()
    if user == TOKEN_USER:
        return (Login(token=secret, is_of_node=True),)
    return (Login(user, secret, is_of_node=True),)


def by_registry(entries: Iterable[tuple[str, Any]]) -> dict[str, tuple[Login, ...]]:
    """Return the valid entries of `auths` by scope. A scope keeps all its logins, in order."""
    logins: dict[str, tuple[Login, ...]] = {}
    for url, entry in entries:
        if login := _parse_login(fields(entry)):
            scope = _scope(url)
            logins[scope] = (*logins.get(scope, ()), login)
    return logins


def matching(image: Reference, logins: Mapping[str, Sequence[Login]]) -> tuple[Login, ...]:
    """Return the logins to try for an image, those for the longest path first."""
    scopes = [scope for scope in logins if _scope_covers(scope, image.name)]
    if not scopes and image.registry == HUB:
        return tuple(logins.get(HUB_LOGIN, ()))
    scopes.sort(reverse=True)  # a path sorts after its prefixes
    return tuple(login for scope in scopes for login in logins[scope])


def key_of(login: Login | None) -> str:
    """Return the fingerprint that records which login an image was pulled with.

    It is "" for an anonymous pull and for the node's own login, because every pod may use those.
    """
    return "" if login is None or login.is_of_node else fingerprint(login)


def fingerprint(login: Login) -> str:
    """Return a hash of the credentials."""
    credentials = "\0".join((login.user, login.password, login.token))
    return hashlib.sha256(credentials.encode()).hexdigest()


def _parse_login(entry: Mapping[str, Any]) -> Login | None:
    """Parse an entry of `auths`; None if it is invalid or empty."""
    user = str(entry.get("username") or "")
    password = str(entry.get("password") or "")
    if auth := entry.get("auth"):
        padded = str(auth).strip().rstrip("=") + "=="  # some tools omit the padding
        try:
            text = base64.b64decode(padded).decode()
        except ValueError:
            return None
        user, colon, password = text.partition(":")
        if not colon:
            return None
    token = str(entry.get("identitytoken") or "")
    return Login(user, password, token) if user or token else None


def _scope(url: str) -> str:
    """Return a registry URL's host and path, without a legacy `v1/` or `v2/` prefix."""
    address = url.removeprefix("https://").removeprefix("http://")
    host, _, path = address.partition("/")
    first_component, _, rest = path.partition("/")
    if first_component in ("v1", "v2"):
        path = rest
    return f"{host}/{path}".rstrip("/")


def _docker_scope(url: str) -> str:
    """Like `_scope`, but return `docker.io`, as in image names, for `index.docker.io`."""
    scope = _scope(url)
    return HUB if scope == HUB_LOGIN else scope


def _require_object(value: Any, description: str) -> Mapping[str, Any]:
    if value is not None and not isinstance(value, Mapping):
        raise ValueError(f"{description} is not a JSON object")
    return value or {}


def _require_fields(value: Any, description: str) -> dict[str, Any]:
    """Return a JSON object with its keys in lower case. Raises ValueError."""
    return fields(_require_object(value, description))


def _scope_covers(scope: str, image_name: str) -> bool:
    host_pattern, _, path_prefix = scope.partition("/")
    host, _, path = image_name.partition("/")
    return _host_matches(host_pattern, host) and path.startswith(path_prefix)


def _host_matches(pattern: str, host: str) -> bool:
    """Match the port exactly, and the name label by label, with wildcards."""
    _, _, pattern_port = pattern.partition(":")
    _, _, port = host.partition(":")
    if len(pattern) > HOST_CHARACTERS_MAX or pattern_port != port:
        return False
    label_patterns = pattern.split(".")
    labels = host.split(".")
    if len(label_patterns) != len(labels):
        return False
    # Not `fnmatch`, whose cache would keep 32,768 patterns.
    return all(
        re.match(translate(label_pattern), label)
        for label_pattern, label in zip(label_patterns, labels, strict=True)
    )
