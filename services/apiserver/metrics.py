"""The API server's Prometheus metrics, with Kubernetes' names so that its dashboards work.

Other parts of the server do the counting; this module only reads their numbers.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from pybernetes.component.metrics import counter, histogram, labelled, labelled_histogram
from pybernetes.component.workqueue_metrics import queue_metrics
from pybernetes.machinery.errors import TooManyRequests
from pybernetes.machinery.resource import Resource

from .admission.webhook_metrics import WebhookMetrics
from .auth.callers import Callers
from .controllers.aggregation.local_services import API_SERVICES
from .controllers.crds import Definitions
from .core.aggregation.conditions import is_available
from .core.watching.selection import Selection
from .filters import flow_control_metrics
from .filters.flow_control import FlowControl
from .http.recording import LABELS, Recorder
from .reading.watches import Watches
from .storage import paths
from .storage.cache import Caches
from .storage.etcd import Etcd

if TYPE_CHECKING:
    from prometheus_client.core import Metric

COMPONENT = "apiserver"
_BUILD_LABELS = (
    "build_date",
    "compiler",
    "git_commit",
    "git_tree_state",
    "git_version",
    "go_version",
    "major",
    "minor",
    "platform",
)


class ApiServerMetrics:
    """The metrics of one API server, collected on demand."""

    def __init__(
        self,
        recorder: Recorder,
        watches: Watches,
        caches: Caches,
        etcd: Etcd,
        version: Mapping[str, str],
        webhooks: WebhookMetrics,
        flow_control: FlowControl,
        callers: Callers,
        definitions: Definitions,
    ) -> None:
        self.outages: Counter[tuple[str, str]] = Counter()
        """APIService outages by name and reason, counted by the aggregator."""
        self._callers = callers
        self._crd_controller = definitions
        self._recorder = recorder
        self._watches = watches
        self._caches = caches
        self._store_timings = etcd.timings
        self._store_watches = etcd.watches
        self._version = version
        self._webhook_metrics = webhooks
        self._flow_control = flow_control

    def collect(self) -> "Iterator[Metric]":
        yield from self._request_metrics()
        yield from self._load_metrics()
        yield from self._storage_metrics()
        yield from self._store_watches.metrics()
        yield from self._webhook_metrics.collect()
        yield from _declarative_validation_metrics()
        yield labelled(
            "aggregator_unavailable_apiservice",
            "Unavailable APIServices.",
            ("name",),
            self._apiservice_unavailability(),
        )
        yield labelled(
            "aggregator_unavailable_apiservice_total",
            "Times that an APIService became unavailable.",
            ("name", "reason"),
            self.outages.items(),
        )
        yield from flow_control_metrics.collect(self._flow_control)
        yield from queue_metrics([("crd_controller", self._crd_controller.queue)])
        yield histogram(
            "apiserver_client_certificate_expiration_seconds",
            "Remaining lifetime of the client certificates that requests present.",
            self._callers.expirations_s,
        )
        build_values = [self._version[_camel_case(name)] for name in _BUILD_LABELS]
        yield labelled(
            "kubernetes_build_info",
            "Version and build information.",
            _BUILD_LABELS,
            [(build_values, 1)],
        )

    def _apiservice_unavailability(self) -> Iterator[tuple[tuple[str], int]]:
        """Yield each APIService's name, with 1 if it is unavailable."""
        entries = self._caches.of(API_SERVICES).select(paths.prefix(API_SERVICES), Selection())
        for entry in entries:
            yield (entry.name,), 0 if is_available(entry.tree()) else 1

    def _request_metrics(self) -> "Iterator[Metric]":
        """Yield the metrics of completed requests."""
        all_series = self._recorder.series()
        yield labelled(
            "apiserver_request_total",
            "Completed requests.",
            (*LABELS, "dry_run", "component", "code"),
            [
                ((*series.key, COMPONENT, str(code)), count)
                for series in all_series
                for code, count in series.codes.items()
            ],
        )
        yield labelled_histogram(
            "apiserver_request_duration_seconds",
            "Request latency.",
            (*LABELS, "dry_run", "component"),
            [((*series.key, COMPONENT), series.seconds) for series in all_series if series.codes],
        )
        yield labelled_histogram(
            "apiserver_request_sli_duration_seconds",
            "Request latency, excluding admission webhooks and waiting in APF queues.",
            (*LABELS, "component"),
            [
                ((*labels, COMPONENT), durations)
                for labels, durations in self._recorder.sli_seconds.items()
                if durations.count
            ],
        )
        throttled: Counter[tuple[str, ...]] = Counter()
        for series in all_series:
            throttled[*series.labels, COMPONENT, str(TooManyRequests.http_code)] += series.throttled
        yield labelled(
            "apiserver_request_terminations_total",
            "Requests that the API server rejected to protect itself.",
            (*LABELS, "component", "code"),
            [(labels, count) for labels, count in throttled.items() if count],
        )
        yield labelled_histogram(
            "apiserver_response_sizes",
            "Response size in bytes, before compression.",
            (*LABELS, "component"),
            [
                ((*series.labels, COMPONENT), series.sizes)
                for series in all_series
                if series.sizes.count and not series.dry_run
            ],
        )

    def _load_metrics(self) -> "Iterator[Metric]":
        """Yield the metrics of running requests and watches."""
        yield labelled(
            "apiserver_current_inflight_requests",
            "Requests in flight, excluding long-running ones.",
            ("request_kind",),
            [((kind,), count) for kind, count in self._recorder.inflight.items()],
        )
        yield labelled(
            "apiserver_longrunning_requests",
            "Watches and other streams that are open.",
            (*LABELS, "component"),
            [
                ((*series.labels, COMPONENT), series.running)
                for series in self._recorder.series()
                if series.running
            ],
        )
        yield labelled(
            "apiserver_watch_events_total",
            "Events sent to watch clients.",
            ("group", "version", "resource"),
            [
                (_group_version_resource(resource), count)
                for resource, count in self._watches.event_counts.items()
            ],
        )

    def _storage_metrics(self) -> "Iterator[Metric]":
        """Yield the metrics of stored objects and of requests to the store."""
        counts = self._caches.counts()
        yield labelled(
            "apiserver_storage_objects",
            "Stored objects.",
            ("resource",),
            [
                ((_qualified_name(*group_resource),), count)
                for group_resource, count in counts.items()
            ],
        )
        yield labelled(
            "apiserver_resource_objects",
            "Stored objects.",
            ("group", "resource"),
            [(group_resource, count) for group_resource, count in counts.items()],
        )
        unreadable = self._caches.unreadable
        yield labelled(
            "apiserver_storage_unreadable_objects",
            "Stored objects that cannot be read.",
            ("group", "resource"),
            unreadable.counts().items(),
        )
        yield labelled(
            "apiserver_storage_decode_errors_total",
            "Failures to decrypt, decode or convert a stored object.",
            ("group", "resource"),
            unreadable.errors.items(),
        )
        yield labelled(
            "apiserver_init_events_total",
            "Objects read when the caches were filled.",
            ("group", "resource"),
            [(group_resource, count) for group_resource, count in self._caches.loaded.items()],
        )
        yield labelled_histogram(
            "etcd_request_duration_seconds",
            "Latency of requests to the store.",
            ("operation", "group", "resource"),
            self._store_timings.histograms.items(),
        )


def _declarative_validation_metrics() -> "Iterator[Metric]":
    """Yield the counters that Kubernetes' e2e suite requires to exist and to be 0.

    Differs: Kubernetes validates some fields twice, by handwritten and by generated code, and
    counts the faults of the latter. We have one implementation, so there is nothing to count.
    """
    yield counter(
        "apiserver_validation_declarative_validation_mismatch_total",
        "Always 0: this server has no declarative validation that could differ from its own.",
        0,
    )
    yield counter(
        "apiserver_validation_declarative_validation_panic_total",
        "Always 0: this server has no declarative validation that could panic.",
        0,
    )


def _group_version_resource(resource: Resource) -> tuple[str, str, str]:
    return resource.group, resource.version, resource.plural


def _qualified_name(group: str, plural: str) -> str:
    return f"{plural}.{group}" if group else plural


def _camel_case(name: str) -> str:
    first, *rest = name.split("_")
    return first + "".join(word.title() for word in rest)
