"""Explains whether NetworkPolicies allow a connection, for `pybernetes why`.

The user may not be allowed to read every object, so the outcome can also be unknown.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from pybernetes.machinery import well_known

from . import verdicts
from .model import EGRESS, INGRESS, NAMESPACE, Endpoint, NamedPort, Policy
from .verdicts import Connection, Verdict

ALLOWED = "allowed"
DENIED = "denied"
UNKNOWN = "unknown"
NAMES_SHOWN: Final = 3


class Party(NamedTuple):
    """The client or the server of a connection, as far as the caller may read it."""

    name: str
    namespace: str
    endpoint: Endpoint
    policies: Sequence[Policy] | None = ()
    """The NetworkPolicies in the endpoint's namespace; None if the caller may not list them."""
    container_ports: Sequence[NamedPort] = ()
    """The ports of the pod's regular containers, including unnamed ones."""
    has_namespace_labels: bool = True
    """Whether the caller may read the labels of the endpoint's namespace."""
    is_node: bool = False


class Finding(NamedTuple):
    """The outcome for connections to one port of a server."""

    server: str
    protocol: str
    port: int
    outcome: str
    reasons: tuple[str, ...]


def examine(client: Party, server: Party, protocol: str, port: int) -> Finding:
    """Evaluate the client's egress policies and the server's ingress policies."""
    connection = Connection(client.endpoint, server.endpoint, protocol, port)
    if client.is_node or client.endpoint.address == server.endpoint.address:
        origin = "a node" if client.is_node else "a pod to itself"
        return Finding(
            server.name, protocol, port, ALLOWED, (f"policies do not apply from {origin}",)
        )

    def selecting(pod: Endpoint) -> list[Policy]:
        """Return the policies whose podSelector matches the client's or the server's pod."""
        policies = client.policies if pod is client.endpoint else server.policies
        return [policy for policy in policies or () if verdicts.selects(policy, pod)]

    explanations = {
        EGRESS: _explain_verdict(EGRESS, verdicts.egress(selecting, connection), client, server),
        INGRESS: _explain_verdict(INGRESS, verdicts.ingress(selecting, connection), server, client),
    }
    outcomes = [outcome for outcome, _ in explanations.values()]
    outcome = next(worst for worst in (DENIED, UNKNOWN, ALLOWED) if worst in outcomes)
    reasons = tuple(f"{direction}: {text}" for direction, (_, text) in explanations.items())
    return Finding(server.name, protocol, port, outcome, reasons)


def format_direct(client: Party, finding: Finding) -> Iterator[str]:
    """Yield the lines about a connection to a pod or an address."""
    server, protocol, port, outcome, reasons = finding
    yield f"{client.name} -> {server}, port {port}/{protocol}: {outcome}"
    yield from (f"  {reason}" for reason in reasons)


def format_service(
    client: Party, service: str, protocol: str, port: int, backends: Sequence[Finding]
) -> Iterator[str]:
    """Yield the lines about a Service port. Backends with the same reasons are shown together."""
    outcomes = [backend.outcome for backend in backends]
    summary = next(
        (best for best in (ALLOWED, UNKNOWN, DENIED) if best in outcomes), "no ready endpoints"
    )
    if 0 < outcomes.count(ALLOWED) < len(outcomes):
        summary = f"{ALLOWED} to {outcomes.count(ALLOWED)} of {len(outcomes)} backends"
    yield f"{client.name} -> {service}, port {port}/{protocol}: {summary}"
    by_finding: dict[Finding, list[str]] = {}
    for backend in backends:
        # With the server's name blanked, findings that are otherwise equal share a key.
        by_finding.setdefault(backend._replace(server=""), []).append(backend.server)
    for finding, names in by_finding.items():
        yield f"  {_abbreviate_names(names)}, port {finding.port}: {finding.outcome}"
        yield from (f"    {reason}" for reason in finding.reasons)


def _explain_verdict(direction: str, verdict: Verdict, pod: Party, peer: Party) -> tuple[str, str]:
    """Return the outcome of one pod's policies for a peer, and the reason in words.

    `verdict.isolating` are the policies that restrict the pod in this direction. `verdict.allowing`
    is the one that admits the peer, with the index of its rule, or None.
    """
    if pod.policies is None:
        return UNKNOWN, f"you may not list the NetworkPolicies of namespace {pod.namespace}"
    if not verdict.isolating:
        return ALLOWED, "allowed: no NetworkPolicy isolates it"
    deciding = verdict.isolating
    if verdict.allowing is not None:
        allowing_policy, _ = verdict.allowing
        deciding = (allowing_policy,)
    if not peer.has_namespace_labels and _needs_namespace_labels(deciding, direction):
        return UNKNOWN, f"it depends on labels of namespace {peer.namespace}, which you may not get"
    if verdict.allowing is not None:
        policy, index = verdict.allowing
        return ALLOWED, f"allowed by NetworkPolicy {policy.name}, spec.{direction}[{index}]"
    names = [
        f"{policy.name} ({policy.error})" if policy.error else policy.name
        for policy in verdict.isolating
    ]
    return (
        DENIED,
        f"denied: isolated by NetworkPolicy {_abbreviate_names(names)}, and no rule matches",
    )


def _needs_namespace_labels(policies: Sequence[Policy], direction: str) -> bool:
    """Return whether a rule selects its peers by a namespace label other than the name.

    In a selector, the key NAMESPACE stands for the pod's namespace, and NAMESPACE + LABEL for
    a label of that namespace.
    """
    return any(
        requirement.key.startswith(NAMESPACE)
        and requirement.key not in (NAMESPACE, NAMESPACE + well_known.NAMESPACE_NAME)
        for policy in policies
        for rule in policy.rules[direction]
        for selector in rule.selectors
        for requirement in selector.requirements
    )


def _abbreviate_names(names: Sequence[str]) -> str:
    more = len(names) - NAMES_SHOWN
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
