"""Records the metrics of REST requests and gRPC calls.

A `Recording` follows one request. When it ends, it updates the `Series` of the request's labels.
Labels name only served resources; all other requests share one series, so that clients cannot
increase the cardinality.

An SLI latency is a request's duration without its waits in admission webhooks and in the queues of
API Priority and Fairness (APF). Those filters leave their waiting time in `request_notes`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/metrics/metrics.go.
"""

from collections.abc import Callable, Collection
from typing import Final

from pybernetes.component.metrics import Histogram
from pybernetes.primitives.memo import BoundedCache
from pybernetes.transport.http import request as http

from ..core import request_notes
from ..core.auth.grants import Access
from ..core.served_resources import ServedResources
from ..storage.etcd_timings import DURATIONS_S
from ..wire.messages import Answer, Response
from .paths import ResourcePath
from .paths import parse as parse_path

SIZE_BUCKETS: Final = tuple(10.0**power for power in range(3, 10))
SLI_BUCKETS_S: Final = tuple(limit for limit in DURATIONS_S if limit >= 0.05)
LABELS: Final = ("verb", "group", "version", "resource", "subresource", "scope")

_METHOD_VERBS: Final = {
    "GET": "GET",
    "HEAD": "HEAD",
    "POST": "POST",
    "PUT": "PUT",
    "PATCH": "PATCH",
    "DELETE": "DELETE",
    "OPTIONS": "OPTIONS",
}
_GRPC_VERBS: Final = {"create": "POST", "update": "PUT"}
"""Verb labels of gRPC calls; any other verb is labelled with its name in upper case."""
_GRPC_READ_VERBS: Final = frozenset(("get", "list", "watch"))
_OTHER_VERB: Final = "other"
_APPLY_TYPE: Final = "application/apply-patch"
_CONNECT_SUBRESOURCES: Final = frozenset(("attach", "exec", "portforward", "proxy"))
_NAMED_ENDPOINTS: Final = frozenset(("healthz", "livez", "metrics", "openapi", "readyz", "version"))
_SIZED_VERBS: Final = frozenset(("GET", "LIST"))
_READ_METHODS: Final = frozenset(("GET", "HEAD", "OPTIONS"))
_UNKNOWN_RESOURCE: Final = ResourcePath("", "", "")
"""The empty group, version and resource labels of a request for an unserved resource."""


SeriesKey = tuple[str, str, str, str, str, str, str]
"""A series key: the values of LABELS and of dry_run."""


class Series:
    """The metrics of one label combination."""

    __slots__ = (
        "codes",
        "dry_run",
        "key",
        "labels",
        "running",
        "seconds",
        "sizes",
        "sli_seconds",
        "throttled",
        "verb",
    )

    def __init__(self, key: SeriesKey, sli_seconds: Histogram) -> None:
        self.key = key
        verb, group, version, resource, subresource, scope, dry_run = key
        self.verb = verb
        self.labels = (verb, group, version, resource, subresource, scope)
        """The values of LABELS."""
        self.dry_run = dry_run
        self.codes: dict[int, int] = {}
        """The number of completed requests, by status code."""
        self.seconds = Histogram(DURATIONS_S)
        self.sli_seconds = sli_seconds
        """Shared with the series that differs only in dry_run."""
        self.throttled = 0
        """Requests that APF rejected."""
        self.sizes = Histogram(SIZE_BUCKETS)
        self.running = 0
        """Watches and other streams that are open now."""


class Recorder:
    """Records the metrics of all REST and gRPC requests."""

    def __init__(self, resources: ServedResources, now_s: Callable[[], float]) -> None:
        """`now_s` is a monotonic clock, in seconds."""
        self.now_s = now_s
        self.inflight = {"mutating": 0, "readOnly": 0}
        """In-flight requests, excluding streams."""
        self.sli_seconds: dict[tuple[str, ...], Histogram] = {}
        """Latencies without the time in APF queues and admission webhooks, by LABELS."""
        self._series: dict[SeriesKey, Series] = {}
        self._series_by_get_path: BoundedCache[str, Series] = BoundedCache()
        """Holds only GET requests that are not streams."""
        self._resources = resources
        # A change of the custom resources changes which paths are served, and so their labels.
        resources.custom.listeners.append(lambda before, after: self._series_by_get_path.clear())

    def begin(self, request: http.Request) -> RestRecording:
        """Start recording a request; the caller must end the recording."""
        return RestRecording(self, request)

    def series(self) -> list[Series]:
        """Return all series recorded so far."""
        return list(self._series.values())

    def forget(self, deleted: Collection[tuple[str, str]]) -> None:
        """Drop the series of deleted resources, given by group and plural."""
        for series in self.series():
            _verb, group, _version, plural, _subresource, _scope = series.labels
            if (group, plural) in deleted:
                del self._series[series.key]
                self.sli_seconds.pop(series.labels, None)

    def series_of_request(self, request: http.Request, *, is_stream: bool) -> Series:
        """Return the series for a REST request."""
        if not is_stream and request.method == "GET":
            if (cached_series := self._series_by_get_path.get(request.path)) is not None:
                return cached_series
            return self._series_by_get_path.put(
                request.path, self._compute_series(request, is_stream=False)
            )
        return self._compute_series(request, is_stream=is_stream)

    def _compute_series(self, request: http.Request, *, is_stream: bool) -> Series:
        """Compute a REST request's labels, and return their series."""
        method = request.method
        path = parse_path(request.path)
        verb = _METHOD_VERBS.get(method, _OTHER_VERB)
        dry_run = ""
        if path is None:  # a non-resource path, such as /healthz
            label_path = _non_resource_labels(request.path)
            scope = ""
        else:
            label_path = path if self._is_served(path) else _UNKNOWN_RESOURCE
            if path.name or method == "POST":
                scope = "resource"
            else:
                scope = "namespace" if path.namespace else "cluster"
            if is_stream or label_path.subresource in _CONNECT_SUBRESOURCES:
                verb = "CONNECT" if label_path.subresource else "WATCH"
            elif not path.name:
                verb = {"GET": "LIST", "DELETE": "DELETECOLLECTION"}.get(verb, verb)
            if method not in _READ_METHODS:
                is_dry_run = any(name == "dryRun" and value for name, value in request.query)
                dry_run = "All" if is_dry_run else ""
            if method == "PATCH" and request.header("content-type").startswith(_APPLY_TYPE):
                verb = "APPLY"
        return self._series_for(verb, label_path, scope, dry_run)

    def series_of_call(self, access: Access, verb: str, dry_run: str) -> Series:
        """Return the series for a gRPC call, shared with the equivalent REST request."""
        if access.path:
            return self._series_for(verb, _non_resource_labels(access.path), scope="", dry_run="")
        if access.name or verb == "POST":
            scope = "resource"
        else:
            scope = "namespace" if access.namespace else "cluster"
        group = access.group
        version = access.version
        resource = access.resource
        key = (verb, group, version, resource, access.subresource, scope, dry_run)
        if (cached_series := self._series.get(key)) is not None:
            return cached_series
        path = ResourcePath(group, version, resource, subresource=access.subresource)
        return self._series_for(
            verb, path if self._is_served(path) else _UNKNOWN_RESOURCE, scope, dry_run
        )

    def _series_for(self, verb: str, label_path: ResourcePath, scope: str, dry_run: str) -> Series:
        """Return the series with these labels, which is created on first use."""
        key = (
            verb,
            label_path.group,
            label_path.version,
            label_path.resource,
            label_path.subresource,
            scope,
            dry_run,
        )
        cached_series = self._series.get(key)
        if cached_series is None:
            key_without_dry_run = key[:-1]
            sli_seconds = self.sli_seconds.setdefault(key_without_dry_run, Histogram(SLI_BUCKETS_S))
            cached_series = Series(key, sli_seconds)
            self._series[key] = cached_series
        return cached_series

    def _is_served(self, path: ResourcePath) -> bool:
        resource_type = self._resources.at(path.group, path.version, path.resource)
        return resource_type is not None and path.subresource in ("", *resource_type.subresources)


class Recording:
    """The metrics recording of one in-flight request."""

    __slots__ = ("_code", "_inflight_kind", "_is_stream", "_recorder", "_series", "_started_s")

    def __init__(self, recorder: Recorder, is_read: bool) -> None:
        self._recorder = recorder
        self._started_s = recorder.now_s()
        self._series: Series | None = None
        """None until the response is known."""
        self._code = 0
        self._inflight_kind = "readOnly" if is_read else "mutating"
        self._is_stream = False
        recorder.inflight[self._inflight_kind] += 1

    def _start_stream(self, series: Series) -> None:
        """Move the request from the in-flight count to the long-running count."""
        self._recorder.inflight[self._inflight_kind] -= 1
        self._code = 200
        self._is_stream = True
        self._series = series
        series.running += 1

    def end(self) -> None:
        """Record the request, unless the client disconnected before the response."""
        if not self._is_stream:
            self._recorder.inflight[self._inflight_kind] -= 1
        series = self._series
        if series is None:
            return
        if self._is_stream:
            series.running -= 1
        codes = series.codes
        code = self._code
        codes[code] = codes.get(code, 0) + 1
        duration_s = self._recorder.now_s() - self._started_s
        series.seconds.observe(duration_s)
        notes = request_notes.current()
        if notes is not None and (notes.waited_s or notes.is_throttled):
            duration_s = max(0.0, duration_s - notes.waited_s)
            series.throttled += notes.is_throttled
            # A later read may inherit these notes, and must not count the same wait again.
            notes.waited_s = 0.0
            notes.is_throttled = False
        series.sli_seconds.observe(duration_s)


class RestRecording(Recording):
    """One REST request."""

    __slots__ = ("_request",)

    def __init__(self, recorder: Recorder, request: http.Request) -> None:
        Recording.__init__(self, recorder, is_read=request.method in _READ_METHODS)
        self._request = request

    def record_response(self, response: Answer) -> None:
        """Record the response's status code and size."""
        if not isinstance(response, Response):  # a stream or an upgraded connection
            self._start_stream(self._recorder.series_of_request(self._request, is_stream=True))
            return
        self._code = response.status
        series = self._series = self._recorder.series_of_request(self._request, is_stream=False)
        if series.verb in _SIZED_VERBS:
            body = response.body
            series.sizes.observe(len(body) if isinstance(body, bytes) else body.size)


class CallRecording(Recording):
    """One gRPC call. The size of its response is not known here."""

    __slots__ = ("_access", "_dry_run", "verb")

    def __init__(self, recorder: Recorder, access: Access, *, is_dry_run: bool) -> None:
        Recording.__init__(self, recorder, is_read=access.verb in _GRPC_READ_VERBS)
        self._access = access
        self._dry_run = "All" if is_dry_run else ""
        self.verb = _GRPC_VERBS.get(access.verb) or access.verb.upper()
        if access.subresource in _CONNECT_SUBRESOURCES:
            self.verb = "CONNECT"

    def record_response(self, code: int) -> None:
        """Record the equivalent HTTP status code; a stream's code is fixed when it starts."""
        if not self._is_stream:
            self._code = code
            self._series = self._recorder.series_of_call(self._access, self.verb, self._dry_run)

    def record_stream_start(self) -> None:
        """Record the start of a long-running response."""
        verb = "CONNECT" if self._access.subresource else "WATCH"
        self._start_stream(self._recorder.series_of_call(self._access, verb, dry_run=""))


def _non_resource_labels(path: str) -> ResourcePath:
    """Return the labels of a non-resource path; only known endpoints get a name."""
    first_segment = path.split("/", 2)[1] if "/" in path else ""
    return ResourcePath(
        "", "", "", subresource=f"/{first_segment}" if first_segment in _NAMED_ENDPOINTS else ""
    )
