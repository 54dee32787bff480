"""`/metrics`: the node agent's own Prometheus metrics.

Source: kubelet, pkg/kubelet/metrics/metrics.go, and the queries of Kubernetes' dashboards.
"""

import ssl
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import Clock
from pybernetes.component.metrics import gauge, labelled, labelled_histogram
from pybernetes.formats.x509 import end_of

from ..core.node.certificates import CLIENT, SERVING
from ..node.credentials import Credentials
from ..pods.actions import PodActions
from .requests import Requests

if TYPE_CHECKING:
    from prometheus_client.core import Metric


class OwnMetrics:
    """Collects the metrics of one agent."""

    def __init__(
        self,
        actions: PodActions,
        pods: Callable[[], Iterable[Pod]],
        evictions: Mapping[str, int],
        requests: Requests,
        client_metrics: "Callable[[], Iterable[Metric]]",
        credentials: Credentials,
        clock: Clock,
    ) -> None:
        """`requests` counts incoming requests; `client_metrics` covers those to the API server.

        `actions` holds the agent's configuration and the parts that manage cgroups, volumes and
        probes. `evictions` counts the evicted pods by signal.
        """
        self._actions = actions
        self._pods = pods
        self._evictions_by_signal = evictions
        self._requests = requests
        self._client_metrics = client_metrics
        self._credentials = credentials
        self._clock = clock

    def collect(self) -> "Iterator[Metric]":
        pods = list(self._pods())
        actions = self._actions
        running = sum(pod.status.phase == "Running" for pod in pods)
        yield labelled(
            "kubelet_node_name", "The node's name.", ("node",), [((actions.config.node_name,), 1)]
        )
        yield gauge("kubelet_running_pods", "Running pods.", running)
        yield labelled(
            "kubelet_running_containers",
            "Containers, by state.",
            ("container_state",),
            Counter((state,) for pod in pods for state in _container_states(pod)).items(),
        )
        yield from self._certificate_metrics()
        yield labelled(
            "kubernetes_build_info",
            "Version and build information.",
            ("git_version",),
            [((actions.config.release.git_version,), 1)],
        )
        yield labelled(
            "kubelet_evictions",
            "Pods evicted, by signal.",
            ("eviction_signal",),
            [((signal,), count) for signal, count in self._evictions_by_signal.items()],
        )
        yield labelled_histogram(
            "kubelet_cgroup_manager_duration_seconds",
            "Duration of operations on the cgroups of pods and QoS classes.",
            ("operation_type",),
            actions.groups.timings.items(),
        )
        yield from actions.volumes.metrics.collect(pods)
        yield from actions.prober.counts.metrics()
        yield from self._requests.collect()
        yield from self._client_metrics()

    def _certificate_metrics(self) -> "Iterator[Metric]":
        credentials = self._credentials
        for side, files in (("client", credentials.client), ("server", credentials.serving)):
            if files is not None:
                ttl = end_of(_read_first_certificate(files.cert)) - self._clock.now()
                name = f"kubelet_certificate_manager_{side}_ttl_seconds"
                yield gauge(name, "Seconds until the certificate expires.", ttl.total_seconds())
        # Without a directory, the certificates are provided externally, and are never renewed here.
        if credentials.directory is None:
            return
        for prefix, purpose in (("certificate_manager_client", CLIENT), ("server", SERVING)):
            name = f"kubelet_{prefix}_expiration_renew_errors"
            errors = credentials.renew_errors[purpose.file_name]
            yield gauge(name, "Failed attempts to renew the certificate.", errors)


def _read_first_certificate(file: Path) -> bytes:
    """Return the first certificate (DER) of a PEM file that may also hold a chain and key."""
    text = file.read_text()
    begin = text.index(ssl.PEM_HEADER)
    end = text.index(ssl.PEM_FOOTER) + len(ssl.PEM_FOOTER)
    return ssl.PEM_cert_to_DER_cert(text[begin:end])


def _container_states(pod: Pod) -> Iterator[str]:
    for status in (*pod.status.init_container_statuses, *pod.status.container_statuses):
        if status.state.running is not None:
            yield "running"
        elif status.state.terminated is not None:
            yield "exited"
