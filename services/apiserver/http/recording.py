"""Records request metrics on completion: labels are resolved once, then integers are added to.

Labels name only what is served: whatever else callers ask for falls together, so that nobody can
make the figures grow.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/metrics/metrics.go.
"""

from collections.abc import Callable
from typing import Final

from pybernetes.component.metrics import Histogram
from pybernetes.transport.http import request as http

from ..served_resources import ServedResources
from ..storage.etcd_timings import DURATIONS_S
from .messages import Answer, Response
from .paths import ResourcePath, parse

SIZES: Final = tuple(10.0**power for power in range(3, 10))
LABELS: Final = ("verb", "group", "version", "resource", "subresource", "scope")

_VERBS: Final = {
    "GET": "GET",
    "HEAD": "HEAD",
    "POST": "POST",
    "PUT": "PUT",
    "PATCH": "PATCH",
    "DELETE": "DELETE",
    "OPTIONS": "OPTIONS",
}
_OTHER: Final = "other"
_CONNECTS: Final = frozenset(("attach", "exec", "portforward", "proxy"))
_ENDPOINTS: Final = frozenset(("healthz", "livez", "metrics", "openapi", "readyz", "version"))
_SIZED: Final = frozenset(("GET", "LIST"))
_READING: Final = frozenset(("GET", "HEAD", "OPTIONS"))
_NOWHERE: Final = ResourcePath("", "", "")

PATHS_MAX: Final = 4_000
"""Paths of reads whose series are remembered."""

Key = tuple[str, str, str, str, str, str, str]
"""The values of LABELS, and of dry_run."""


class Series:
    """The figures of one combination of labels."""

    __slots__ = ("codes", "key", "running", "seconds", "sizes")

    def __init__(self, key: Key) -> None:
        self.key = key
        self.codes: dict[int, int] = {}
        self.seconds = Histogram(DURATIONS_S)
        self.sizes = Histogram(SIZES)
        self.running = 0
        """Watches and other streams that are open now."""


class Recorder:
    """Every request that is answered over HTTP."""

    def __init__(self, resources: ServedResources, now_s: Callable[[], float]) -> None:
        """Take a clock that never goes back, in seconds."""
        self.now_s = now_s
        self.inflight = {"mutating": 0, "readOnly": 0}
        """Requests under way that are no streams."""
        self._series: dict[Key, Series] = {}
        self._reads: dict[str, Series] = {}
        self._resources = resources
        resources.custom.listeners.append(lambda before, after: self._reads.clear())

    def begin(self, request: http.Request) -> "Recording":
        """Count a request that has come; whoever calls this ends it."""
        return Recording(self, request)

    def series(self) -> list[Series]:
        """Return the figures of every combination of labels that was seen."""
        return list(self._series.values())

    def of(self, request: http.Request, *, is_stream: bool) -> Series:
        """Return where a request is counted."""
        if not is_stream and request.method == "GET":
            if (found := self._reads.get(request.path)) is not None:
                return found
            if len(self._reads) >= PATHS_MAX:
                del self._reads[next(iter(self._reads))]
            found = self._reads[request.path] = self._find(request, is_stream=False)
            return found
        return self._find(request, is_stream=is_stream)

    def _find(self, request: http.Request, *, is_stream: bool) -> Series:
        method = request.method
        path = parse(request.path)
        verb = _VERBS.get(method, _OTHER)
        dry_run = ""
        if path is None:
            named, scope = _endpoint(request.path), ""
        else:
            named = path if self._is_served(path) else _NOWHERE
            scope = "resource" if path.name or method == "POST" else "cluster"
            if path.namespace and scope == "cluster":
                scope = "namespace"
            if is_stream or named.subresource in _CONNECTS:
                verb = "CONNECT" if named.subresource else "WATCH"
            elif not path.name:
                verb = {"GET": "LIST", "DELETE": "DELETECOLLECTION"}.get(verb, verb)
            if method not in _READING and any(
                name == "dryRun" and given for name, given in request.query
            ):
                dry_run = "All"
            if method == "PATCH" and request.header("content-type").startswith(
                "application/apply-patch"
            ):
                verb = "APPLY"
        key = (verb, named.group, named.version, named.resource, named.subresource, scope, dry_run)
        found = self._series.get(key)
        if found is None:
            found = self._series[key] = Series(key)
        return found

    def _is_served(self, path: ResourcePath) -> bool:
        served = self._resources.at(path.group, path.version, path.resource)
        return served is not None and path.subresource in ("", *served.subresources)


class Recording:
    """One request on its way."""

    __slots__ = ("_began_s", "_code", "_kind", "_recorder", "_request", "_series", "_size")

    def __init__(self, recorder: Recorder, request: http.Request) -> None:
        self._recorder = recorder
        self._request = request
        self._began_s = recorder.now_s()
        self._series: Series | None = None
        self._code = self._size = 0
        self._kind = "readOnly" if request.method in _READING else "mutating"
        recorder.inflight[self._kind] += 1

    def answered(self, answer: Answer) -> None:
        """Note what will be sent: a stream does not count as in flight any more."""
        if isinstance(answer, Response):
            self._code = answer.status
            body = answer.body
            self._size = len(body) if isinstance(body, bytes) else body.size
            self._series = self._recorder.of(self._request, is_stream=False)
            return
        self._code = 200
        self._recorder.inflight[self._kind] -= 1
        self._kind = ""
        self._series = self._recorder.of(self._request, is_stream=True)
        self._series.running += 1

    def end(self) -> None:
        """Count it. A client that left before there was an answer is counted nowhere."""
        if self._kind:
            self._recorder.inflight[self._kind] -= 1
        series = self._series
        if series is None:
            return
        if not self._kind:
            series.running -= 1
        codes, code = series.codes, self._code
        codes[code] = codes.get(code, 0) + 1
        series.seconds.observe(self._recorder.now_s() - self._began_s)
        if self._kind and series.key[0] in _SIZED:
            series.sizes.observe(self._size)


def _endpoint(path: str) -> ResourcePath:
    """Return the labels of what is no resource: only what we know is named."""
    top = path.split("/", 2)[1] if "/" in path else ""
    return ResourcePath("", "", "", subresource=f"/{top}" if top in _ENDPOINTS else "")
