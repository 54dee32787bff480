"""Maps a node's hostPorts to its pods. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.rules.host_ports import ANY_IP, Claim

from ..pods.admission import is_terminal


def claims(
    pods: Iterable[Pod], addresses: Mapping[str, str], *, shares_network: bool
) -> Iterator[Claim]:
    """Yield the hostPorts of pods that have an IP; `addresses` is keyed by pod UID.

    hostNetwork pods bind their ports themselves. If all pods share the host's network, so does a
    pod whose hostPort equals its containerPort: a forwarder would conflict with it.
    """
    for pod in pods:
        address = addresses.get(pod.metadata.uid)
        if address is None or pod.spec.host_network or is_terminal(pod):
            continue
        for container in (*pod.spec.containers, *pod.spec.init_containers):
            for port in container.ports:
                is_bound_by_pod = shares_network and port.host_port == port.container_port
                if port.host_port and not is_bound_by_pod:
                    yield Claim(
                        pod=f"{pod.metadata.namespace}/{pod.metadata.name}",
                        uid=pod.metadata.uid,
                        port=port.host_port,
                        to=f"{address}:{port.container_port}",
                        address=port.host_ip or ANY_IP,
                        protocol=port.protocol or "TCP",
                    )
