"""Decides whether NetworkPolicies allow one connection.

Both ends have a say: the client's policies for egress, and the server's for ingress. The packet
filter rules that enforce policies in the kernel must give the same answers.

Source: the API reference of networking.k8s.io/v1 NetworkPolicy.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from .model import EGRESS, GATEWAY, INGRESS, Endpoint, NamedPort, Policy, Rule, covers

Selecting = Callable[[Endpoint], Iterable[Policy]]
"""Returns the policies that select a pod."""


class Connection(NamedTuple):
    """A connection from a client to a server's port; for a Service, to one of its backends."""

    client: Endpoint
    server: Endpoint
    protocol: str
    port: int


class Verdict(NamedTuple):
    """The result of evaluating the policies of one end."""

    isolating: tuple[Policy, ...] = ()
    """The policies that select the pod for this direction."""
    allowing: tuple[Policy, int] | None = None
    """The first policy that allows the connection, and the index of its rule."""

    @property
    def is_allowed(self) -> bool:
        """Whether this endpoint's policies allow the connection."""
        return not self.isolating or self.allowing is not None


def selects(policy: Policy, pod: Endpoint) -> bool:
    """Return whether a policy applies to an endpoint."""
    return bool(pod.uid) and policy.pods.matches(pod.labels or {})


def egress(selecting: Selecting, connection: Connection) -> Verdict:
    """Return the verdict of the client's policies."""
    return _verdict(selecting(connection.client), EGRESS, [connection.server], connection)


def ingress(
    selecting: Selecting, connection: Connection, gateway: Endpoint | None = None
) -> Verdict:
    """Return the verdict of the server's policies.

    `gateway` is the built-in Ingress gateway, if the request came through it. Then it is enough
    that a rule allows either the gateway or the original client.
    """
    peers = [connection.client] if gateway is None else [connection.client, gateway]
    return _verdict(selecting(connection.server), INGRESS, peers, connection)


def _verdict(
    policies: Iterable[Policy], direction: str, peers: list[Endpoint], connection: Connection
) -> Verdict:
    if connection.client.address == connection.server.address:
        return Verdict()  # a pod cannot block access to itself
    isolating = tuple(policy for policy in policies if direction in policy.rules)
    for policy in isolating:
        for index, rule in enumerate(policy.rules[direction]):
            if _allows_port(rule, connection) and any(_allows_peer(rule, peer) for peer in peers):
                return Verdict(isolating, (policy, index))
    return Verdict(isolating)


def _allows_port(rule: Rule, connection: Connection) -> bool:
    _, server, protocol, port = connection
    if not rule.ports:
        return True
    for allowed in rule.ports:
        if allowed.protocol != protocol:
            continue
        if allowed.name:
            if NamedPort(allowed.name, protocol, port) in server.ports:
                return True
        elif allowed.first <= port <= allowed.last:
            return True
    return False


def _allows_peer(rule: Rule, peer: Endpoint) -> bool:
    if rule.is_any_peer:
        return True
    # Only an ipBlock can match an endpoint outside any pod.
    if peer.labels is not None and any(
        selector.matches(peer.labels) for selector in rule.selectors
    ):
        return True
    # The gateway's address is only a placeholder, which no ipBlock should match.
    return peer.address != GATEWAY.address and covers(rule.networks, peer.address)
