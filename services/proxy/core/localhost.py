"""The hosts under `.localhost` that Ingresses and Gateways serve, which pods resolve to them.

They are read from the gateways' Services, which the proxies of workers watch too.
"""

from pybernetes.api.core_v1 import Service
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME, LOCALHOST_HOSTS
from pybernetes.machinery import well_known

from .compiler import Key
from .records import packed


class LocalhostNames:
    """The address of each host, updated one Service at a time."""

    def __init__(self) -> None:
        self._claims: dict[str, dict[Key, tuple[bool, str, bytes]]] = {}
        """The lowest claim on a host wins: the Ingress controller's, then the oldest Service's."""

    def add(self, key: Key, service: Service) -> None:
        """Add the hosts of a Service, if it is a gateway's."""
        for host in _hosts(service):
            rank = key[0] != "kube-system", str(service.metadata.creation_timestamp)
            self._claims.setdefault(host, {})[key] = (*rank, packed(service.spec.cluster_ip))

    def remove(self, key: Key, service: Service) -> None:
        """Undo `add`."""
        for host in _hosts(service):
            del self._claims[host][key]
            if not self._claims[host]:
                del self._claims[host]

    def address_of(self, labels: list[str]) -> bytes:
        """Return the address of a host, or else of its longest wildcard; empty if there is none."""
        if labels[-1:] == ["localhost"]:
            wildcards = (["*", *labels[start:]] for start in range(1, len(labels)))
            for pattern in (labels, *wildcards):
                if claims := self._claims.get(".".join(pattern)):
                    return min(claims.values())[-1]
        return b""


def _hosts(service: Service) -> set[str]:
    meta = service.metadata
    if meta.labels.get(well_known.PROXY_NAME) != CONTROLLER_NAME:
        return set()
    return set(meta.annotations.get(LOCALHOST_HOSTS, "").split(",")) - {""}
