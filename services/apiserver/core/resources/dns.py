"""Validation of a pod's hostname and DNS settings.

Each function takes a pod's spec and the spec's `field` path, and yields field errors (`Causes`).
`trees.indexed` pairs each item of a list with its path, such as `spec.hostAliases[0]`.

Source: Kubernetes pkg/apis/core/validation/validation.go (validatePodDNSConfig,
validatePodHostName, ValidateHostAliases).
"""

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, ips
from ..rules.checks import Causes

POLICIES = ("ClusterFirstWithHostNet", "ClusterFirst", "Default", "None")

_SERVERS_MAX = 3
_SEARCHES_MAX = 32
_SEARCHES_LENGTH_MAX = 2048
_HOSTNAME_LENGTH_MAX = 64  # the kernel's limit


def validate_dns(spec: Json, field: str) -> Causes:
    """Validate a pod's dnsConfig against its dnsPolicy."""
    config = spec.get("dnsConfig")
    field = f"{field}.dnsConfig"
    if spec.get("dnsPolicy") == "None":
        if config is None:
            yield checks.required(field, "must provide `dnsConfig` when `dnsPolicy` is None")
            return
        if not config.get("nameservers"):
            text = "must provide at least one DNS nameserver when `dnsPolicy` is None"
            yield checks.required(f"{field}.nameservers", text)
            return
    if config is None:
        return
    servers = trees.items(config, "nameservers")
    searches = trees.items(config, "searches")
    if len(servers) > _SERVERS_MAX:
        text = f"must not have more than {_SERVERS_MAX} nameservers"
        yield checks.invalid(f"{field}.nameservers", servers, text)
    for path, server in trees.indexed(config, "nameservers", f"{field}."):
        yield from ips.address(path, server)
    if len(searches) > _SEARCHES_MAX:
        text = f"must not have more than {_SEARCHES_MAX} search paths"
        yield checks.invalid(f"{field}.searches", searches, text)
    if len(" ".join(searches)) > _SEARCHES_LENGTH_MAX:
        text = f"must not have more than {_SEARCHES_LENGTH_MAX} characters (including spaces) in "
        yield checks.invalid(f"{field}.searches", searches, text + "the search list")
    for path, search in trees.indexed(config, "searches", f"{field}."):
        if search != ".":
            yield from checks.named(path, search.removesuffix("."), names.search_domain)
    for path, option in trees.indexed(config, "options", f"{field}."):
        if not option.get("name"):
            yield checks.required(path, "must not be empty")


def validate_hostname_override(spec: Json, field: str) -> Causes:
    """Validate a pod's hostnameOverride, if set."""
    name = spec.get("hostnameOverride")
    field = f"{field}.hostnameOverride"
    if name is None:
        return
    for key in ("setHostnameAsFQDN", "hostNetwork"):
        if spec.get(key):
            yield checks.forbidden(field, f"may not be specified when {key} is true")
    if len(name) > _HOSTNAME_LENGTH_MAX:
        yield checks.too_long(field, _HOSTNAME_LENGTH_MAX)
    yield from checks.named(field, name, names.dns1123_subdomain)


def validate_aliases(spec: Json, field: str) -> Causes:
    """Validate a pod's hostAliases."""
    for path, alias in trees.indexed(spec, "hostAliases", f"{field}."):
        yield from ips.address(f"{path}.ip", alias.get("ip") or "")
        for item_path, name in trees.indexed(alias, "hostnames", f"{path}."):
            yield from checks.named(item_path, name, names.dns1123_subdomain)
