"""Parses the kube-dns ConfigMap: which servers resolve which external names.

Source: kube-dns, pkg/dns/config/config.go.
Differs: the server of a stub domain must be an IP address, not a name.
"""

from collections.abc import Mapping

import msgspec

from pybernetes.formats import coredns
from pybernetes.machinery import names

from . import wire
from .resolvers import RESOLVERS_MAX, ROOT, Forwarding, Server

STUB_DOMAINS = "stubDomains"
UPSTREAM = "upstreamNameservers"


def parse(data: Mapping[str, str], cluster_domain: str, own_server: Server) -> Forwarding:
    """Return the (address, port) pairs of the servers, by domain in DNS wire format.

    The upstream servers are listed under ROOT, the domain ".". `own_server` is cluster DNS itself,
    which is refused as a target. Raises ValueError, which names the key and the fault.
    """
    if unknown := sorted(data.keys() - {STUB_DOMAINS, UPSTREAM}):
        raise ValueError(f"{unknown[0]}: unknown key; supported: {STUB_DOMAINS}, {UPSTREAM}")
    forwarding = {}
    if upstream := _decode(data, UPSTREAM, list[str]):
        forwarding[ROOT] = _servers(UPSTREAM, upstream, own_server)
    for domain, servers in (_decode(data, STUB_DOMAINS, dict[str, list[str]]) or {}).items():
        path = f"{STUB_DOMAINS}[{domain}]"
        forwarding[_domain(path, domain, cluster_domain)] = _servers(path, servers, own_server)
    return forwarding


def _decode[T](data: Mapping[str, str], key: str, shape: type[T]) -> T | None:
    text = data.get(key, "").strip()
    try:
        return msgspec.json.decode(text, type=shape) if text else None
    except msgspec.MsgspecError as error:
        raise ValueError(f"{key}: {error}") from error


def _domain(path: str, domain: str, cluster_domain: str) -> bytes:
    name = domain.removesuffix(".").lower()
    if errors := names.dns1123_subdomain_errors(name):
        raise ValueError(f"{path}: {errors[0]}")
    if f".{name}".endswith(f".{cluster_domain}"):
        raise ValueError(f"{path}: must be outside the cluster domain {cluster_domain}")
    try:
        return wire.encode_name(name)
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error


def _servers(path: str, texts: list[str], own_server: Server) -> tuple[Server, ...]:
    if not 1 <= len(texts) <= RESOLVERS_MAX:
        raise ValueError(f"{path}: must have 1 to {RESOLVERS_MAX} servers")
    try:
        servers = tuple(map(coredns.parse_server, texts))
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error
    if own_server in servers:
        raise ValueError(f"{path}: {own_server[0]} is cluster DNS itself, so queries would loop")
    return servers
