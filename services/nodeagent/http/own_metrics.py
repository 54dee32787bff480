"""`/metrics`: the node agent's own Prometheus metrics.

Source: kubelet, pkg/kubelet/metrics/metrics.go, and the queries of Kubernetes' dashboards.
"""

import ssl
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import Clock
from pybernetes.component.metrics import gauge, labelled
from pybernetes.component.tls import TlsFiles
from pybernetes.transport.subjects import end_of

from ..core.node.report import VERSION
from ..pods.counts import Counts
from .requests import Requests

if TYPE_CHECKING:
    from prometheus_client.core import Metric


class OwnMetrics:
    """Of one agent."""

    def __init__(
        self,
        node_name: str,
        pods: Callable[[], Iterable[Pod]],
        counts: Counts,
        requests: Requests,
        asked: "Callable[[], Iterable[Metric]]",
        tls: TlsFiles,
        clock: Clock,
    ) -> None:
        """`requests` come to us; `asked` tells of those that we send to the API server."""
        self._node_name = node_name
        self._pods = pods
        self._counts = counts
        self._requests = requests
        self._asked = asked
        self._tls = tls
        self._clock = clock

    def collect(self) -> "Iterator[Metric]":
        """Yield all."""
        pods = list(self._pods())
        running = sum(pod.status.phase == "Running" for pod in pods)
        yield labelled(
            "kubelet_node_name", "The node's name.", ("node",), [((self._node_name,), 1)]
        )
        yield gauge("kubelet_running_pods", "Running pods.", running)
        yield labelled(
            "kubelet_running_containers",
            "Containers, by state.",
            ("container_state",),
            Counter((state,) for pod in pods for state in _states(pod)).items(),
        )
        left = end_of(self._certificate()) - self._clock.now()
        name = "kubelet_certificate_manager_server_ttl_seconds"
        yield gauge(name, "Seconds until the certificate expires.", left.total_seconds())
        yield labelled(
            "kubernetes_build_info",
            "Version and build information.",
            ("git_version",),
            [((VERSION,), 1)],
        )
        yield from self._counts.metrics()
        yield from self._requests.collect()
        yield from self._asked()

    def _certificate(self) -> bytes:
        """Return our certificate (DER), the first of a file that may hold others, and the key."""
        text = self._tls.cert.read_text()
        begin, end = text.index(ssl.PEM_HEADER), text.index(ssl.PEM_FOOTER) + len(ssl.PEM_FOOTER)
        return ssl.PEM_cert_to_DER_cert(text[begin:end])


def _states(pod: Pod) -> Iterator[str]:
    for each in (*pod.status.init_container_statuses, *pod.status.container_statuses):
        if each.state.running is not None:
            yield "running"
        elif each.state.terminated is not None:
            yield "exited"
