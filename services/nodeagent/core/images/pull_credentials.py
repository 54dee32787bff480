"""Selects registry credentials (imagePullSecrets) for an image, as the kubelet does. Pure.

Source: Kubernetes, pkg/credentialprovider/config.go and keyring.go.
"""

import base64
import binascii
import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from pybernetes.machinery.dataclass import dataclass

from .references import HUB, Reference

HUB_LOGIN = f"index.{HUB}"
"""The key for Docker Hub in a Docker config file."""


@dataclass(frozen=True, slots=True)
class Login:
    """Credentials for a registry."""

    user: str = ""
    password: str = ""
    token: str = ""
    """An identity token, in place of a password."""


def logins_of(secrets: Iterable[Mapping[str, bytes]]) -> dict[str, tuple[Login, ...]]:
    """Return the credentials in pull secrets by registry and path, skipping invalid entries.

    Credentials from several secrets for the same registry are all kept, in order.
    """
    logins: dict[str, tuple[Login, ...]] = {}
    for data in secrets:
        for url, entry in _entries(data).items():
            login = _login(entry) if isinstance(entry, Mapping) else None
            if login is not None:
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
    """Return a hash that identifies credentials; empty for an anonymous pull."""
    if login is None:
        return ""
    return hashlib.sha256("\0".join((login.user, login.password, login.token)).encode()).hexdigest()


def may_use(keys: Iterable[str], logins: Iterable[Login]) -> bool:
    """Return whether a pod may use an image that was pulled with these credential hashes.

    Source: Kubernetes, pkg/kubelet/images/pullmanager.
    """
    return not {"", *map(key_of, logins)}.isdisjoint(keys)


def _entries(data: Mapping[str, bytes]) -> Mapping[str, Any]:
    """Return the entries of a `.dockerconfigjson` or legacy `.dockercfg` secret."""
    try:
        if ".dockerconfigjson" in data:
            tree = json.loads(data[".dockerconfigjson"]).get("auths")
        else:
            tree = json.loads(data.get(".dockercfg", b"{}"))
    except (ValueError, AttributeError):
        return {}
    return tree if isinstance(tree, Mapping) else {}


def _login(entry: Mapping[str, Any]) -> Login | None:
    user, password = str(entry.get("username") or ""), str(entry.get("password") or "")
    if auth := entry.get("auth"):
        try:
            text = base64.b64decode(f"{str(auth).strip().rstrip('=')}==").decode()
        except (binascii.Error, UnicodeDecodeError):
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


def _matches(key: str, name: str) -> bool:
    """Match the host label by label, with wildcards, and the path by prefix."""
    host_pattern, _, prefix = key.partition("/")
    host, _, path = name.partition("/")
    parts, host_parts = host_pattern.split("."), host.split(".")
    return (
        host_pattern.partition(":")[2] == host.partition(":")[2]
        and len(parts) == len(host_parts)
        and all(map(fnmatchcase, host_parts, parts))
        and path.startswith(prefix)
    )
