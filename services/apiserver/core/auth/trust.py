"""Builds the data of the ConfigMap `extension-apiserver-authentication`.

Extension API servers read from it which CAs and request headers to trust.

Source: Kubernetes pkg/controlplane/controller/clusterauthenticationtrust.
"""

import re
from collections.abc import Callable, Iterable, Mapping

import orjson

CLIENT_CA = "client-ca-file"
REQUEST_HEADER_CA = "requestheader-client-ca-file"
ALLOWED_NAMES = "requestheader-allowed-names"
LISTS = (
    ALLOWED_NAMES,
    "requestheader-extra-headers-prefix",
    "requestheader-group-headers",
    "requestheader-username-headers",
)
"""The keys whose values are JSON lists of strings."""
UID_HEADERS = "requestheader-uid-headers"
"""Another such key, which exists only if a server has the flag of that name."""

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


def of_server(ca_pem: str, name: str) -> dict[str, str]:
    """Return the ConfigMap data for a server with one client CA (PEM).

    The server proxies requests with a client certificate for `name`, issued by the same CA.
    """
    return {
        CLIENT_CA: ca_pem,
        REQUEST_HEADER_CA: ca_pem,
        "requestheader-allowed-names": _format_list([name]),
        "requestheader-extra-headers-prefix": _format_list(["X-Remote-Extra-"]),
        "requestheader-group-headers": _format_list(["X-Remote-Group"]),
        "requestheader-username-headers": _format_list(["X-Remote-User"]),
    }


def with_proxies(
    data: Mapping[str, str], ca_pem: str, lists: Mapping[str, Iterable[str]]
) -> dict[str, str]:
    """Add a front proxy CA and its request header settings to the ConfigMap data.

    `lists` has the server's value for each key of LISTS, and optionally for UID_HEADERS. No allowed
    names means any name is allowed.
    """
    trust_data = dict(data)
    trust_data[REQUEST_HEADER_CA] = data[REQUEST_HEADER_CA].rstrip("\n") + "\n" + ca_pem
    for key in LISTS:
        merged = [*_parse_list(data[key]), *lists[key]]
        if key != ALLOWED_NAMES:
            trust_data[key] = _format_list(_unique_headers(merged))
        elif list(lists[key]):
            trust_data[key] = _format_list(dict.fromkeys(merged))
        else:
            trust_data[key] = _format_list(())  # any name is allowed
    if uid_headers := list(lists.get(UID_HEADERS, ())):
        trust_data[UID_HEADERS] = _format_list(_unique_headers(["X-Remote-Uid", *uid_headers]))
    return trust_data


def _unique_headers(names: Iterable[str]) -> list[str]:
    """Deduplicate header names case-insensitively, keeping the first spelling."""
    unique: dict[str, str] = {}
    for name in names:
        unique.setdefault(name.lower(), name)
    return list(unique.values())


def combined(
    data: Mapping[str, str], local: Mapping[str, str], is_valid: Callable[[str], bool]
) -> dict[str, str]:
    """Merge this server's data, `local`, into the ConfigMap's existing `data`.

    Each server may have its own CAs. Invalid certificates and malformed values are dropped.
    """
    trust_data = {}
    for key in (CLIENT_CA, REQUEST_HEADER_CA):
        merged = [*certificates(data.get(key, "")), *certificates(local.get(key, ""))]
        valid_certificates = list(filter(is_valid, dict.fromkeys(merged)))
        if valid_certificates:
            trust_data[key] = "".join(f"{certificate}\n" for certificate in valid_certificates)
    if REQUEST_HEADER_CA in trust_data:
        for key in (*LISTS, UID_HEADERS):
            merged = [*_parse_list(data.get(key, "")), *_parse_list(local.get(key, ""))]
            if merged or key != UID_HEADERS:
                trust_data[key] = _format_list(dict.fromkeys(merged))
    return trust_data


def certificates(bundle: str) -> list[str]:
    """Split a PEM bundle into certificates."""
    return _CERTIFICATE.findall(bundle)


def _parse_list(text: str) -> list[str]:
    try:
        value = orjson.loads(text or "[]")
    except orjson.JSONDecodeError:
        return []
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


def _format_list(texts: Iterable[str]) -> str:
    return orjson.dumps(list(texts)).decode()
