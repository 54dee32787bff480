"""Maps a node's hostPorts to its pods. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.host_ports import ANY_IP, Claim

from ..pods.admission import is_over


def claims(
    pods: Iterable[Pod], addresses: Mapping[str, str], *, shares_network: bool
) -> Iterator[Claim]:
    """Yield the host ports of pods that have an address; `addresses` are by uid.

    A pod on the node's own network listens there itself. Where all pods share the machine's, so
    does one that asks for the very port on which it listens: whoever held it would be in its way.
    """
    for pod in pods:
        address = addresses.get(pod.metadata.uid)
        if address is None or pod.spec.host_network or is_over(pod):
            continue
        for container in (*pod.spec.containers, *pod.spec.init_containers):
            for port in container.ports:
                if port.host_port and not (
                    shares_network and port.host_port == port.container_port
                ):
                    yield Claim(
                        pod=f"{pod.metadata.namespace}/{pod.metadata.name}",
                        uid=pod.metadata.uid,
                        port=port.host_port,
                        to=f"{address}:{port.container_port}",
                        address=port.host_ip or ANY_IP,
                        protocol=port.protocol or "TCP",
                    )
