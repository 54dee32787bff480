"""Publishes the hostPorts of this node's pods on the Node object, for the proxy to listen on.

A port therefore stays open while its pod runs, even if this agent is down.
"""

from collections.abc import Callable, Iterable, Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.rules import host_ports

from ..core.node.host_ports import claims
from ..pods.addresses import AddressPool


class HostPorts:
    """Computes the Node's hostPorts annotation."""

    def __init__(
        self,
        pods: Callable[[], Iterable[Pod]],
        addresses: AddressPool,
        *,
        shares_network: bool,
    ) -> None:
        """`pods` returns all pods of the node."""
        self.on_change: Callable[[], None] = lambda: None
        self.fixed: Iterable[host_ports.Claim] = ()
        """Ports that belong to no pod."""
        self._pods = pods
        self._addresses = addresses
        self._shares_network = shares_network
        self._text: str | None = None
        """The annotation's value when it was last computed."""
        addresses.on_change = self._on_address_change

    def annotations(self) -> Mapping[str, str | None]:
        """Return the annotation as a patch, in which a value of None removes it.

        After a restart of the agent, the patch is empty until the pods' IP addresses are known
        again.
        """
        if not self._addresses.is_restored:
            return {}
        addresses_by_pod = self._addresses.by_pod
        shares_network = self._shares_network
        ports = [
            *claims(self._pods(), addresses_by_pod, shares_network=shares_network),
            *self.fixed,
        ]
        self._text = host_ports.encode(ports) if ports else None
        return {host_ports.ANNOTATION: self._text}

    def _on_address_change(self) -> None:
        """Call `on_change` if an address change has affected the annotation."""
        before = self._text
        self.annotations()  # updates `_text`
        if self._text != before:
            self.on_change()
