"""Everything that the proxy knows for NetworkPolicy: policies, pods, nodes and its own ports.

Policies are enforced in two places, and `State` serves both. The kernel filters packets by nftables
sets, whose elements `State.compiler` computes. The proxy relays connections to Services itself, so
it calls `allows` before it connects a client to a backend. `policy/enforcer.py` feeds in changes.

Policies can select the gateway as if it were a pod.

Enforcement fails closed: an address in the pod network is blocked until its pod is known.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from pybernetes.api.networking_v1 import NetworkPolicySpec

from ..table import UDP, Backend, Front
from . import verdicts
from .compiler import ADD, REMOVE, Compiler
from .index import discard
from .model import EGRESS, GATEWAY, Endpoint, Key, Member, Prefix, cluster_dns, covers
from .model import parse as parse_policy
from .quota import Quota

DECISIONS_MAX: Final = 16_384
"""Maximum number of cached `allows` results."""


class Update(NamedTuple):
    """The relevant parts of objects that have changed; None for a deleted one."""

    policies: Sequence[tuple[Key, NetworkPolicySpec | None]] = ()
    namespaces: Sequence[tuple[Key, Mapping[str, str] | None]] = ()
    pods: Sequence[tuple[Key, Member | None]] = ()
    # The addresses of each node, and the fronts of each Service that belongs to the gateway.
    nodes: Sequence[tuple[Key, tuple[str, ...] | None]] = ()
    gateways: Sequence[tuple[Key, tuple[Front, ...] | None]] = ()


class State:
    """The objects by key, and the indexes derived from them."""

    def __init__(
        self, pod_network: IPv4Network, dns_address: str, is_local: Callable[[str], bool]
    ) -> None:
        """`is_local` returns whether this machine has an address."""
        self.compiler = Compiler()
        self.policies: dict[Key, NetworkPolicySpec] = {}
        self.namespaces: dict[Key, Mapping[str, str]] = {}
        self.pods: dict[Key, Member] = {}
        self.nodes: dict[Key, tuple[str, ...]] = {}
        self.gateways: dict[Key, tuple[Front, ...]] = {}
        self._routes: dict[Front, tuple[Backend, ...]] = {}
        self._stale_fronts: set[Front] = set()
        """The fronts that have changed since `compile_fronts`."""
        self._quotas: dict[str, Quota] = {}
        """The size limits of policies, by namespace."""
        self._gateways_by_front: dict[Front, set[Key]] = {}
        self._pod_network = [Prefix(int(pod_network.network_address), pod_network.prefixlen)]
        self._is_local = is_local
        self._built_in_servers = [GATEWAY]
        """The gateway and cluster DNS, which policies can name as peers."""
        if dns_address:
            self._built_in_servers.append(cluster_dns(dns_address))
        self._pods_in_namespace: dict[str, set[Key]] = {}
        self._pods_by_address: dict[str, set[Key]] = {}
        self._nodes_by_address: dict[str, set[Key]] = {}
        self._decisions: dict[tuple[str, Backend, str, bool], bool] = {}
        """The results of `allows`, by its arguments. Every change clears them."""

    def as_update(self) -> Update:
        """Return the update that gives an empty state the same objects."""
        return Update(
            policies=[*self.policies.items()],
            namespaces=[*self.namespaces.items()],
            pods=[*self.pods.items()],
            nodes=[*self.nodes.items()],
            gateways=[*self.gateways.items()],
        )

    def apply(self, update: Update) -> dict[Key, str]:
        """Apply an update; return the changed policies whose rules are not in force, and why."""
        return {key: error for key, error in self.steps(update) if error}

    def steps(self, update: Update) -> Iterator[tuple[Key, str]]:
        """Apply an update one object at a time, pods last, so that the caller can pause.

        Each step yields the object's key, and the error of a refused policy or else "".
        """
        for step in self._apply_each_object(update):
            self._decisions.clear()
            yield step

    def is_new(self, key: Key, pod: Member | None) -> bool:
        """Return whether applying this pod would unblock a new pod IP."""
        if pod is None or not covers(self._pod_network, pod.address):
            return False
        old = self.pods.get(key)
        return old is None or (old.uid, old.address) != (pod.uid, pod.address)

    def put_route(self, front: Front, backends: tuple[Backend, ...]) -> None:
        """Set the distinct backends of a Service port or host port; () removes the route.

        `allows` reflects this at once. The compiler is not updated before `compile_fronts`.
        """
        self._decisions.clear()
        self._routes.pop(front, None)
        if backends:
            self._routes[front] = backends
        self._stale_fronts.add(front)

    def put_gateway(self, key: Key, fronts: tuple[Front, ...] | None) -> None:
        """Set where the gateway listens for a Service. Takes effect like `put_route`."""
        self._decisions.clear()
        old = self.gateways.pop(key, ())
        for front in old:
            discard(self._gateways_by_front, front, key)
        if fronts is not None:
            self.gateways[key] = fronts
            for front in fronts:
                self._gateways_by_front.setdefault(front, set()).add(key)
        self._stale_fronts.update(old, fronts or ())

    def compile_fronts(self) -> None:
        """Pass the changed routes and gateways to the compiler."""
        fronts = self._stale_fronts
        self._stale_fronts = set()
        for front in fronts:
            self.compiler.put_front(front, self._backends_of(front))

    def allows(self, client_ip: str, backend: Backend, protocol: str, via_gateway: bool) -> bool:
        """Return whether the proxy may connect a client to a backend."""
        arguments = (client_ip, backend, protocol, via_gateway)
        if (is_allowed := self._decisions.get(arguments)) is None:
            if len(self._decisions) >= DECISIONS_MAX:
                self._decisions.clear()
            is_allowed = self._decide(*arguments)
            self._decisions[arguments] = is_allowed
        return is_allowed

    def _apply_each_object(self, update: Update) -> Iterator[tuple[Key, str]]:
        for key, addresses in update.nodes:
            self._put_node(key, addresses)
            yield key, ""
        for key, fronts in update.gateways:
            self.put_gateway(key, fronts)
        for key, labels in update.namespaces:
            self._put_namespace(key, labels)
            yield key, ""
        yield from self._put_policies(update.policies)
        for key, pod in update.pods:
            self._put_pod(key, pod)
            yield key, ""

    def _put_policies(
        self, specs: Sequence[tuple[Key, NetworkPolicySpec | None]]
    ) -> Iterator[tuple[Key, str]]:
        """Check all policies against the quota, then compile the admitted ones.

        Deleted policies are removed last, so that a pod stays isolated while one policy replaces
        another. A policy over the quota still isolates its pods, but allows nothing.
        """
        changed = set[Key]()
        for key, spec in specs:
            if spec != self.policies.get(key):
                changed.add(key)
                self.policies.pop(key, None)
                if spec is not None:
                    self.policies[key] = spec
                namespace, _ = key
                quota = self._quotas.setdefault(namespace, Quota())
                quota.put(key, None if spec is None else parse_policy(key, spec))
                yield key, ""
        for namespace in sorted({namespace for namespace, _ in changed}):
            # A change may push other policies over the quota, or back under it.
            changed |= self._quotas[namespace].decide()
            if not self._quotas[namespace].sizes:  # the namespace has no policies left
                del self._quotas[namespace]
        deleted = {key for key in changed if key not in self.policies}
        for key in (*sorted(changed - deleted), *sorted(deleted)):
            policy = None
            if key in self.policies:
                namespace, _ = key
                quota_error = self._quotas[namespace].refused.get(key, "")
                policy = parse_policy(key, self.policies[key], quota_error)
            self.compiler.put_policy("/".join(key), policy)
            yield key, "" if policy is None else policy.error

    def _put_namespace(self, key: Key, labels: Mapping[str, str] | None) -> None:
        """Set or remove a namespace. The pods of an unknown one are treated as unknown too."""
        _, name = key
        self.namespaces.pop(key, None)
        if labels is not None:
            self.namespaces[key] = labels
        for pod_key in self._pods_in_namespace.get(name, ()):
            self._assign_address(self.pods[pod_key].address)
        for server in self._built_in_servers:
            if server.namespace == name:
                self.compiler.put_pod(server.address, server.endpoint(labels or {}))

    def _put_pod(self, key: Key, pod: Member | None) -> None:
        """Set or remove a pod. One outside the pod network, such as a simulated one, is ignored."""
        addresses = set()
        if (old := self.pods.pop(key, None)) is not None:
            discard(self._pods_in_namespace, old.namespace, key)
            discard(self._pods_by_address, old.address, key)
            addresses.add(old.address)
        if pod is not None and covers(self._pod_network, pod.address):
            self.pods[key] = pod
            self._pods_in_namespace.setdefault(pod.namespace, set()).add(key)
            self._pods_by_address.setdefault(pod.address, set()).add(key)
            addresses.add(pod.address)
        for address in addresses:
            self._assign_address(address)

    def _put_node(self, key: Key, addresses: tuple[str, ...] | None) -> None:
        for address in self.nodes.pop(key, ()):
            discard(self._nodes_by_address, address, key)
            self.compiler.count_node(address, REMOVE)
        if addresses is not None:
            self.nodes[key] = addresses
            for address in addresses:
                self._nodes_by_address.setdefault(address, set()).add(key)
                self.compiler.count_node(address, ADD)

    def _backends_of(self, front: Front) -> tuple[Backend, ...]:
        """Return where a front leads; nothing if the address is not one of the proxy's."""
        backends = self._routes.get(front, ())
        if not backends and front in self._gateways_by_front:
            # An egress rule may name the gateway by its label or by its address.
            backends = (Backend(GATEWAY.address, front.port), Backend(front.address, front.port))
        return backends

    def _decide(self, client_ip: str, backend: Backend, protocol: str, via_gateway: bool) -> bool:
        """Compute the result of `allows`, without its cache."""
        client = self._endpoint_at(client_ip)
        if client is None:
            return False
        is_pod = client.labels is not None
        if not via_gateway and not is_pod and self._is_local(client_ip):
            return True  # policies do not apply from the host
        if protocol == UDP and Front(*backend, UDP) in self._routes:
            # The backend is another front of the proxy. A UDP flow would go on to any backends
            # that front has later, without another check.
            return False
        gateway = self.compiler.pod(GATEWAY.address) if via_gateway else None
        destinations = self._final_backends(backend, protocol)  # none in a cycle of Services
        return bool(destinations) and all(
            self._may_reach(client, destination, protocol, gateway) for destination in destinations
        )

    def _final_backends(self, backend: Backend, protocol: str) -> set[Backend]:
        """Return the final destinations, following backends that are the proxy's own ports.

        On such a second hop, the connection comes from the proxy, and the real client is unknown.
        So the client is checked beforehand against every destination that it could reach.
        """
        destinations = set[Backend]()
        seen = {backend}
        pending = [backend]
        while pending:
            current = pending.pop()
            next_hops = self._backends_of(Front(*current, protocol))
            if not next_hops:
                destinations.add(current)
            pending += (hop for hop in next_hops if hop not in seen)
            seen.update(next_hops)
        return destinations

    def _may_reach(
        self, client: Endpoint, backend: Backend, protocol: str, gateway: Endpoint | None
    ) -> bool:
        """Return whether the client's egress and the backend's ingress policies both allow it."""
        selecting = self.compiler.selecting
        # The gateway cannot apply the client's egress policies, so a client with any is refused.
        if backend.address == GATEWAY.address:
            return not any(EGRESS in policy.rules for policy in selecting(client))
        if (server := self._endpoint_at(backend.address)) is None:
            return False
        connection = verdicts.Connection(client, server, protocol, backend.port)
        return (
            verdicts.egress(selecting, connection).is_allowed
            and verdicts.ingress(selecting, connection, gateway).is_allowed
        )

    def _endpoint_at(self, address: str) -> Endpoint | None:
        """Return the endpoint at an address; None for a pod that is not known yet."""
        if address in self._nodes_by_address:
            return Endpoint(address)
        endpoint = self.compiler.pod(address)
        if endpoint is None and not covers(self._pod_network, address):
            return Endpoint(address)  # outside the cluster
        return endpoint

    def _assign_address(self, address: str) -> None:
        """Tell the compiler which pod has an address. Several pods may report the same one."""
        candidates = [self.pods[key] for key in self._pods_by_address.get(address, ())]
        pod = max(
            candidates, key=lambda candidate: (candidate.precedence, candidate.uid), default=None
        )
        namespace_labels = None if pod is None else self.namespaces.get(("", pod.namespace))
        if pod is None or namespace_labels is None:
            self.compiler.put_pod(address, None)
        else:
            self.compiler.put_pod(address, pod.endpoint(namespace_labels))
