"""Lets cluster DNS resolve the `.localhost` hosts of Ingresses and Gateways for pods.

Such a host resolves to the ClusterIP of the Ingress controller's or the Gateway's Service. The
hosts are read from an annotation of that Service, because every proxy watches Services, even one
on a worker machine, which serves no Ingresses.
"""

import msgspec

from pybernetes.api.core_v1 import Service
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME, LOCALHOST_HOSTS
from pybernetes.machinery import well_known

from .compiler import Key
from .records import packed


class _Claim(msgspec.Struct, frozen=True, order=True):
    """A Service's claim on a host. Claims are compared field by field, and the lowest wins.

    So the Ingress controller's Service, which is in kube-system, comes first, and then the oldest.
    """

    is_outside_kube_system: bool
    created: str
    address: bytes


class LocalhostNames:
    """The address of each host, updated one Service at a time."""

    def __init__(self) -> None:
        self._claims: dict[str, dict[Key, _Claim]] = {}

    def add(self, key: Key, service: Service) -> None:
        """Add the hosts of a Service, if it is a gateway's."""
        namespace, _ = key
        for host in _hosts(service):
            self._claims.setdefault(host, {})[key] = _Claim(
                is_outside_kube_system=namespace != "kube-system",
                created=str(service.metadata.creation_timestamp),
                address=packed(service.spec.cluster_ip),
            )

    def remove(self, key: Key, service: Service) -> None:
        """Undo `add`."""
        for host in _hosts(service):
            del self._claims[host][key]
            if not self._claims[host]:
                del self._claims[host]

    def address_of(self, labels: list[str]) -> bytes:
        """Return the packed IP of a host, or else of its longest wildcard; empty if there is none.

        `labels` are the dot-separated parts of the host's name.
        """
        if labels[-1:] == ["localhost"]:
            # For a.b.localhost, the wildcards are *.b.localhost and then *.localhost.
            wildcards = (["*", *labels[start:]] for start in range(1, len(labels)))
            for pattern in (labels, *wildcards):
                if claims := self._claims.get(".".join(pattern)):
                    return min(claims.values()).address
        return b""


def _hosts(service: Service) -> set[str]:
    meta = service.metadata
    if meta.labels.get(well_known.PROXY_NAME) != CONTROLLER_NAME:
        return set()
    return set(meta.annotations.get(LOCALHOST_HOSTS, "").split(",")) - {""}
