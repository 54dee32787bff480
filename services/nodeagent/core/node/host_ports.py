"""Maps a node's hostPorts to its pods. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.rules.host_ports import ANY_IP, Claim

from ..pods.admission import is_terminal


def claims(
    pods: Iterable[Pod], addresses: Mapping[str, str], *, shares_network: bool
) -> Iterator[Claim]:
    """Yield a `Claim` for each hostPort that must be forwarded to a pod.

    `addresses` has the pods' IPs by UID. `shares_network` says that all pods of this node run in
    the host's network.

    A port that the pod binds on the host itself is left out, since a forwarder would conflict with
    it. That applies to hostNetwork pods and, with `shares_network`, to any hostPort that equals its
    containerPort.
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
