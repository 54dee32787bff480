"""Merges our CAs and settings into the ConfigMap that extension API servers trust. Pure.

Source: Kubernetes pkg/controlplane/controller/clusterauthenticationtrust.
"""

import re
from collections.abc import Callable, Iterable, Mapping

import orjson

CLIENT_CA, REQUEST_HEADER_CA = "client-ca-file", "requestheader-client-ca-file"
ALLOWED_NAMES = "requestheader-allowed-names"
LISTS = (
    ALLOWED_NAMES,
    "requestheader-extra-headers-prefix",
    "requestheader-group-headers",
    "requestheader-username-headers",
)

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


def of_server(authority: str, name: str) -> dict[str, str]:
    """Return the ConfigMap data for a server with one client CA (PEM).

    The server proxies requests with a client certificate for `name`, issued by the same CA.
    """
    return {
        CLIENT_CA: authority,
        REQUEST_HEADER_CA: authority,
        "requestheader-allowed-names": _written([name]),
        "requestheader-extra-headers-prefix": _written(["X-Remote-Extra-"]),
        "requestheader-group-headers": _written(["X-Remote-Group"]),
        "requestheader-username-headers": _written(["X-Remote-User"]),
    }


def with_proxies(
    said: Mapping[str, str], authority: str, lists: Mapping[str, Iterable[str]]
) -> dict[str, str]:
    """Add a front proxy CA and its request header settings to the ConfigMap data.

    `lists` has the server's value for each key of LISTS. No allowed names means any name is
    allowed.
    """
    found = dict(said)
    found[REQUEST_HEADER_CA] = said[REQUEST_HEADER_CA].rstrip("\n") + "\n" + authority
    for key in LISTS:
        both = [*_texts(said[key]), *lists[key]]
        if key != ALLOWED_NAMES:
            found[key] = _written(_once(both))
        else:
            found[key] = _written(dict.fromkeys(both) if list(lists[key]) else ())
    return found


def _once(names: Iterable[str]) -> list[str]:
    """Deduplicate header names case-insensitively, keeping the first spelling."""
    found: dict[str, str] = {}
    for name in names:
        found.setdefault(name.lower(), name)
    return list(found.values())


def combined(
    said: Mapping[str, str], ours: Mapping[str, str], is_good: Callable[[str], bool]
) -> dict[str, str]:
    """Merge our data into the existing ConfigMap data: each server may have its own CAs.

    Invalid certificates and malformed values are dropped.
    """
    found = {}
    for key in (CLIENT_CA, REQUEST_HEADER_CA):
        both = [*certificates(said.get(key, "")), *certificates(ours.get(key, ""))]
        if kept := [each for each in dict.fromkeys(both) if is_good(each)]:
            found[key] = "".join(f"{each}\n" for each in kept)
    if REQUEST_HEADER_CA in found:
        for key in LISTS:
            both = [*_texts(said.get(key, "")), *_texts(ours.get(key, ""))]
            found[key] = _written(dict.fromkeys(both))
    return found


def certificates(bundle: str) -> list[str]:
    """Split a PEM bundle into certificates."""
    return _CERTIFICATE.findall(bundle)


def _texts(written: str) -> list[str]:
    try:
        value = orjson.loads(written or "[]")
    except orjson.JSONDecodeError:
        return []
    return [each for each in value if isinstance(each, str)] if isinstance(value, list) else []


def _written(texts: Iterable[str]) -> str:
    return orjson.dumps(list(texts)).decode()
