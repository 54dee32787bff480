"""Groups the compiled Ingresses by host, and returns all hosts and aliases to serve.

`ingress.merge` calls `combine`. Each host is built by a `Host`, and is reused while its Ingresses
stay the same. This module decides what involves several hosts: which host gets a server-alias, and
which default backends serve DEFAULT_HOST.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from ..gateway.model import ServicePortRef
from . import ingress_locations
from .ingress_compiled import Compiled, Report
from .ingress_host_builder import Host, ServedHost
from .ingress_locations import DEFAULT_HOST, Entry, Location


def combine(
    ingresses: Iterable[Compiled], report: Report, cache: dict[str, Host]
) -> tuple[list[ServedHost], dict[str, str]]:
    """Return all hosts and aliases to serve, and the name of the host behind each alias.

    `cache` is updated: a host from the last call is kept if its inputs are equal.
    """
    by_age = {ingress.age: ingress for ingress in ingresses}
    ordered = [by_age[age] for age in ingress_locations.in_nginx_order(by_age)]
    current_hosts = _update_hosts(cache, ordered, report)
    for host in current_hosts:
        for owner, reason, message in host.problems:
            report(owner, reason, message)
    served = {host.name: host.served for host in current_hosts if host.served}
    host_by_alias = _assign_aliases({name: cache[name] for name in served}, report)
    for alias, name in host_by_alias.items():
        http, https = served[name]
        served[alias] = ServedHost(replace(http, hostname=alias), replace(https, hostname=alias))
    return list(served.values()), host_by_alias


class _GroupedByHost(NamedTuple):
    """What the Ingresses contribute, grouped by host name."""

    ingresses_by_host: dict[str, list[Compiled]]
    entries_by_host_and_owner: dict[tuple[str, str], list[Entry]]
    orphan_canaries: list[Compiled]
    """The canaries that name a host which no main Ingress has."""


def _group_by_host(
    ingresses: list[Compiled], locations: dict[str, list[Location]]
) -> _GroupedByHost:
    ingresses_by_host: dict[str, list[Compiled]] = {}
    entries_by_host_and_owner: dict[tuple[str, str], list[Entry]] = {}
    orphan_canaries: list[Compiled] = []
    for ingress in ingresses:
        for entry in ingress.entries:
            entries_by_host_and_owner.setdefault((entry.host, ingress.owner), []).append(entry)
        names = [*ingress.hosts, *(entry.host for entry in ingress.entries)]
        if ingress.nginx_view.is_canary and any(name not in locations for name in ingress.hosts):
            # ingress-nginx applies the annotations of such a canary to the default host.
            orphan_canaries.append(ingress)
            names.append(DEFAULT_HOST)
        for name in dict.fromkeys(names):
            ingresses_by_host.setdefault(name, []).append(ingress)
    return _GroupedByHost(ingresses_by_host, entries_by_host_and_owner, orphan_canaries)


def _update_hosts(hosts: dict[str, Host], ingresses: list[Compiled], report: Report) -> list[Host]:
    """Bring `hosts` up to date; return them in the order in which the Ingresses name them."""
    locations = ingress_locations.by_host([ingress.nginx_view for ingress in ingresses])
    grouped = _group_by_host(ingresses, locations)
    ingresses_by_host, entries_by_host_and_owner, orphan_canaries = grouped
    for name in hosts.keys() - ingresses_by_host.keys():
        del hosts[name]
    protector_by_namespace = {
        ingress.age.namespace: ingress.owner for ingress in ingresses if ingress.is_protected
    }
    # The default host depends on all others, so it is built every time, and last: in reverse order,
    # its empty name comes at the end.
    for name in sorted(ingresses_by_host, reverse=True):
        is_default = name == DEFAULT_HOST
        inputs = ingresses_by_host[name], locations.get(name, [])
        if not is_default and name in hosts and hosts[name].inputs == inputs:
            continue
        host = Host(name, *inputs, orphan_canaries=orphan_canaries if is_default else [])
        hosts[name] = host
        for ingress in host.ingresses:
            entries = entries_by_host_and_owner.get((name, ingress.owner), [])
            if is_default and ingress.nginx_view.has_rules:
                entries = _entries_for_unknown_hosts(
                    ingress, entries, hosts, protector_by_namespace, report
                )
            host.add(ingress, entries)
        host.finish()
    return [hosts[name] for name in ingresses_by_host]


def _entries_for_unknown_hosts(
    ingress: Compiled,
    entries: list[Entry],
    hosts: dict[str, Host],
    protector_by_namespace: dict[str, str],
    report: Report,
) -> list[Entry]:
    """Return the entries, except a default backend that might lead to protected pods.

    Differs: in ingress-nginx, a default backend serves unknown hosts only if its Ingress has no
    rules.
    """
    safe_entries = []
    for entry in entries:
        if entry.over_https.is_default and not ingress.is_canary:
            # Look for a protected Ingress on the same hosts, or in any namespace involved.
            namespaces = [ingress.age.namespace]
            for target in entry.over_https.targets:
                if isinstance(target.service, ServicePortRef):
                    namespaces.append(target.service.namespace)
            protectors = [hosts[name].protector for name in (*ingress.hosts, DEFAULT_HOST)]
            protectors.extend(protector_by_namespace.get(namespace, "") for namespace in namespaces)
            if protector := next(filter(None, protectors), ""):
                text = f"the defaultBackend does not serve unknown hosts: {protector} is protected"
                report(ingress.owner, "DefaultBackendLimited", text)
                continue
        safe_entries.append(entry)
    return safe_entries


def _assign_aliases(served_hosts: dict[str, Host], report: Report) -> dict[str, str]:
    """Return the host that gets each server-alias. A served host's name cannot be an alias."""
    requested = {name: host.aliases for name, host in served_hosts.items() if host.aliases}
    host_by_alias = {
        alias: name
        for alias, name in ingress_locations.host_by_alias(requested).items()
        if alias not in served_hosts
    }
    for name, aliases in requested.items():
        for alias, owner in aliases.items():
            winner = host_by_alias.get(alias, alias)  # an unassigned alias is a host's own name
            if winner != name:
                report(owner, "Conflict", f"the server-alias {alias} belongs to another host")
    return host_by_alias
