"""Publishes the hostPorts of this node's pods on the Node object, for the proxy to listen on.

So a port stays while its pod runs, whether this agent does or not.
"""

from collections.abc import Callable, Iterable, Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import host_ports

from ..core.node.host_ports import claims
from .addresses import AddressPool


class HostPorts:
    """What the node's annotation should say."""

    def __init__(
        self,
        pods: Callable[[], Iterable[Pod]],
        addresses: AddressPool,
        *,
        shares_network: bool,
    ) -> None:
        """`pods` returns all that the node looks after."""
        self.on_change: Callable[[], None] = lambda: None
        self.fixed: Iterable[host_ports.Claim] = ()
        """Ports that belong to no pod."""
        self._pods = pods
        self._addresses = addresses
        self._shares_network = shares_network
        self._text: str | None = None
        addresses.on_change = self._look

    def annotations(self) -> Mapping[str, str | None]:
        """Return the annotation; None: there is to be none. Nothing before all pods are known."""
        if not self._addresses.is_known:
            return {}
        by_pod, shares_network = self._addresses.by_pod, self._shares_network
        found = [*claims(self._pods(), by_pod, shares_network=shares_network), *self.fixed]
        self._text = host_ports.encode(found) if found else None
        return {host_ports.ANNOTATION: self._text}

    def _look(self) -> None:
        """An address was given to a pod, or taken from it."""
        before = self._text
        self.annotations()
        if self._text != before:
            self.on_change()
