"""A pod's DNS configuration: its /etc/resolv.conf. Pure.

Source: kubelet, pkg/kubelet/network/dns/dns.go; limits: pkg/apis/core/validation.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Pod
from pybernetes.formats.resolv_conf import Resolver, merge_options

SERVERS_MAX: Final = 3
SEARCHES_MAX: Final = 32
SEARCH_CHARS_MAX: Final = 2048
DOMAIN_CHARS_MAX: Final = 253
"""Maximum length of a search domain; longer ones crash some C libraries."""
CLUSTER_OPTIONS: Final = ("ndots:5",)


class ResolverResult(NamedTuple):
    """A pod's resolver settings, and warnings about entries dropped to fit the limits."""

    resolver: Resolver
    warnings: tuple[str, ...] = ()


def resolver_of(
    pod: Pod,
    node: Resolver,
    dns_address: str,
    cluster_domain: str,
    *,
    outside_dns_address: str,
    has_node_network: bool = False,
) -> ResolverResult:
    """Return a pod's resolver settings; `node` holds those of the host.

    The server at `outside_dns_address` forwards to the host's servers, and knows no Services.
    With `has_node_network`, not even a hostNetwork pod has the host's loopback.

    Kubernetes: `GetPodDNS`.
    """
    policy = pod.spec.dns_policy or "ClusterFirst"
    if pod.spec.host_network and policy == "ClusterFirst":
        policy = "Default"
    if policy == "None":
        base = Resolver()
    elif policy == "Default" and pod.spec.host_network and not has_node_network:
        base = node
    elif policy == "Default":
        base = node._replace(servers=_reachable_servers(node.servers, outside_dns_address))
    else:
        domains = (f"{pod.metadata.namespace}.svc.{cluster_domain}", f"svc.{cluster_domain}")
        searches = _unique((*domains, cluster_domain, *node.searches))
        base = Resolver((dns_address,), searches, CLUSTER_OPTIONS)
    dns_config = pod.spec.dns_config
    if dns_config is not None:
        options = [
            f"{option.name}:{option.value}" if option.value else option.name
            for option in dns_config.options
        ]
        base = Resolver(
            _unique((*base.servers, *dns_config.nameservers)),
            _unique((*base.searches, *dns_config.searches)),
            merge_options((*base.options, *options)),
        )
    return _fit_to_limits(base)


def _reachable_servers(servers: tuple[str, ...], stand_in: str) -> tuple[str, ...]:
    """Replace servers on the host's loopback with the proxy's `stand_in`, which forwards to them.

    The kubelet differs: it passes such servers on, although a pod cannot reach the host's loopback.
    """
    if not any(map(_is_loopback, servers)):
        return servers
    replaced = [stand_in if _is_loopback(server) else server for server in servers]
    if _is_loopback(stand_in):
        # Rootless pods may be on the host's network, where the proxy cannot serve DNS. So the
        # host's own servers stay, as a fallback.
        return _unique((*replaced, *servers))[:SERVERS_MAX]
    return _unique(replaced)


def _is_loopback(server: str) -> bool:
    return server.startswith("127.") or server in ("::1", "0.0.0.0")


def _fit_to_limits(resolver: Resolver) -> ResolverResult:
    """Drop the nameservers and search domains that exceed the limits of C libraries."""
    warnings = []
    servers = resolver.servers[:SERVERS_MAX]
    if servers != resolver.servers:
        warnings.append(
            "Nameserver limits were exceeded, some nameservers have been omitted,"
            f" the applied nameserver line is: {' '.join(servers)}"
        )
    searches = tuple(
        domain for domain in resolver.searches[:SEARCHES_MAX] if len(domain) <= DOMAIN_CHARS_MAX
    )
    while len(" ".join(searches)) > SEARCH_CHARS_MAX:
        searches = searches[:-1]
    if searches != resolver.searches:
        warnings.append(
            "Search Line limits were exceeded, some search paths have been omitted,"
            f" the applied search line is: {' '.join(searches)}"
        )
    return ResolverResult(Resolver(servers, searches, resolver.options), tuple(warnings))


def _unique(values: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(values))
