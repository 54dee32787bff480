"""Validation of a pod's hostname and DNS settings.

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
            detail = "must provide at least one DNS nameserver when `dnsPolicy` is None"
            yield checks.required(f"{field}.nameservers", detail)
            return
    if config is None:
        return
    servers = trees.list_at(config, "nameservers")
    searches = trees.list_at(config, "searches")
    if len(servers) > _SERVERS_MAX:
        detail = f"must not have more than {_SERVERS_MAX} nameservers"
        yield checks.invalid(f"{field}.nameservers", servers, detail)
    for server_field, server in trees.indexed(config, "nameservers", base=f"{field}."):
        yield from ips.address(server_field, server)
    if len(searches) > _SEARCHES_MAX:
        detail = f"must not have more than {_SEARCHES_MAX} search paths"
        yield checks.invalid(f"{field}.searches", searches, detail)
    if len(" ".join(searches)) > _SEARCHES_LENGTH_MAX:
        detail = f"must not have more than {_SEARCHES_LENGTH_MAX} characters (including spaces) in "
        yield checks.invalid(f"{field}.searches", searches, detail + "the search list")
    for search_field, search in trees.indexed(config, "searches", base=f"{field}."):
        if search != ".":
            yield from checks.named(
                search_field, search.removesuffix("."), names.search_domain_errors
            )
    for option_field, option in trees.indexed(config, "options", base=f"{field}."):
        if not option.get("name"):
            yield checks.required(option_field, "must not be empty")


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
    yield from checks.named(field, name, names.dns1123_subdomain_errors)


def validate_aliases(spec: Json, field: str) -> Causes:
    """Validate a pod's hostAliases."""
    for alias_field, alias in trees.indexed(spec, "hostAliases", base=f"{field}."):
        yield from ips.address(f"{alias_field}.ip", alias.get("ip") or "")
        for name_field, name in trees.indexed(alias, "hostnames", base=f"{alias_field}."):
            yield from checks.named(name_field, name, names.dns1123_subdomain_errors)
