"""Selects an image's registry credentials in the format of Docker's config.json. Pure.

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
"""The longest DNS name, with a port. A longer pattern is not compiled, since `re` would keep it."""


@dataclass(frozen=True, slots=True)
class Login:
    """Credentials for a registry."""

    user: str = ""
    password: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
    """An identity token, in place of a password."""
    is_of_node: bool = False
    """Whether it is the node's login, which serves every pull."""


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
        return helper and f"docker-credential-{helper}"

    def logins_for(self, image: Reference) -> tuple[Login, ...]:
        """Return the logins for an image that are in the file itself. Raises ValueError."""
        logins = []
        for url, entry in self.auths.items():
            if _matches(_docker_key(url), image.name):
                members = _members(entry, f"auths[{url}]")
                if login := _login(members):
                    logins.append(replace(login, is_of_node=True))
                elif any(map(members.get, ("auth", "password", "registrytoken"))):
                    raise ValueError(f"auths[{url}] has no user:password and no identitytoken")
        return tuple(logins)


def docker_config(data: bytes) -> DockerConfig:
    """Parse Docker's config.json. Raises ValueError, with a message that quotes no secret."""
    tree = _members(first_value(data) if data.strip() else None, "the file")
    named = _object(tree.get("credhelpers"), "credHelpers")
    helpers = {url: "" if each is None else each for url, each in named.items()}
    default = tree.get("credsstore") or ""
    for name in (default, *helpers.values()):
        if not isinstance(name, str) or "/" in name or not name.isprintable():
            raise ValueError(f"{name!r} is not the name of a credential helper")
    auths = _object(tree.get("auths"), "auths")
    return DockerConfig(auths, {_docker_key(url): each for url, each in helpers.items()}, default)


def helper_server(image: Reference) -> str:
    """Return the name under which a credential helper keeps the login for an image."""
    return HUB_SERVER if image.registry == HUB else image.registry


def helper_logins(output: bytes) -> tuple[Login, ...]:
    """Parse the output of a credential helper's `get`. Raises ValueError."""
    members = _members(first_value(output), "it")
    user, secret = members.get("username", ""), members.get("secret", "")
    if not (isinstance(user, str) and isinstance(secret, str)):
        raise ValueError("Username or Secret is not a string")
    if user == TOKEN_USER and secret:
        return (Login(token=secret, is_of_node=True),)
    return (Login(user, secret, is_of_node=True),) if secret else ()


def by_registry(entries: Iterable[tuple[str, Any]]) -> dict[str, tuple[Login, ...]]:
    """Return the valid entries of `auths` by registry and path; all for one are kept, in order."""
    logins: dict[str, tuple[Login, ...]] = {}
    for url, entry in entries:
        if login := _login(fields(entry)):
            key = _key(url)
            logins[key] = (*logins.get(key, ()), login)
    return logins


def matching(image: Reference, logins: Mapping[str, Sequence[Login]]) -> tuple[Login, ...]:
    """Return the logins to try for an image, those for the longest path first."""
    keys = sorted((key for key in logins if _matches(key, image.name)), reverse=True)
    if not keys and image.registry == HUB and HUB_LOGIN in logins:
        keys = [HUB_LOGIN]
    return tuple(login for key in keys for login in logins[key])


def key_of(login: Login | None) -> str:
    """Return a hash that identifies credentials; empty if they serve every pull on the node."""
    return "" if login is None or login.is_of_node else fingerprint(login)


def fingerprint(login: Login) -> str:
    """Return a hash of the credentials."""
    return hashlib.sha256("\0".join((login.user, login.password, login.token)).encode()).hexdigest()


def _login(entry: Mapping[str, Any]) -> Login | None:
    user, password = str(entry.get("username") or ""), str(entry.get("password") or "")
    if auth := entry.get("auth"):
        try:
            text = base64.b64decode(f"{str(auth).strip().rstrip('=')}==").decode()
        except ValueError:
            return None
        user, colon, password = text.partition(":")
        if not colon:
            return None
    token = str(entry.get("identitytoken") or "")
    return Login(user, password, token) if user or token else None


def _key(url: str) -> str:
    """Return a registry URL's host and path, without a legacy `v1/` or `v2/` prefix."""
    host, _, path = url.removeprefix("https://").removeprefix("http://").partition("/")
    if f"{path}/".startswith(("v1/", "v2/")):
        path = path[3:]
    return f"{host}/{path}".rstrip("/")


def _docker_key(url: str) -> str:
    """Like `_key`, but with the name that references have for Docker Hub."""
    key = _key(url)
    return HUB if key == HUB_LOGIN else key


def _object(tree: Any, name: str) -> Mapping[str, Any]:
    if tree is not None and not isinstance(tree, Mapping):
        raise ValueError(f"{name} is not a JSON object")
    return tree or {}


def _members(tree: Any, name: str) -> dict[str, Any]:
    return fields(_object(tree, name))


def _matches(key: str, name: str) -> bool:
    """Match the host label by label, with wildcards, and the path by prefix."""
    host_pattern, _, prefix = key.partition("/")
    host, _, path = name.partition("/")
    parts, host_parts = host_pattern.split("."), host.split(".")
    return (
        len(host_pattern) <= HOST_CHARACTERS_MAX
        and host_pattern.partition(":")[2] == host.partition(":")[2]
        and len(parts) == len(host_parts)
        and all(map(re.match, map(translate, parts), host_parts))  # fnmatch keeps 32,768 patterns
        and path.startswith(prefix)
    )
