"""The routes of the kubelet API.

A handler gets the request, the `Reply` to which it may stream, and the path segments after the
first. It returns the response, or None if it has already sent one through the `Reply`.

Source: kubelet, pkg/kubelet/server/server.go.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.component.health_checks import HealthChecks
from pybernetes.component.metrics import CONTENT_TYPE, Metrics, exposition
from pybernetes.machinery.resource import Json
from pybernetes.transport.http.query import Query
from pybernetes.transport.http.reply import Reply
from pybernetes.transport.http.request import Request

from ..core.http.families import text_of
from ..core.http.pods import as_list_item, as_running, pod_list
from ..core.http.resource_metrics import resource_metrics
from ..core.resources.summary import cpu_and_memory
from ..runtime.protocol import ContainerRuntime
from ..servicers.node import PodLookup, container_names
from . import files
from .claims import PvcMetrics
from .relay import Relay
from .responses import JSON_TYPE, RequestError, Response, json_response, text_response
from .server import NOT_FOUND, Route
from .stats import StatsProvider
from .streams import Streams

if TYPE_CHECKING:
    from prometheus_client.core import Metric

READ_METHODS: Final = ("GET", "HEAD")
STREAM_METHODS: Final = ("GET", "POST")
POD_DEPTHS: Final = (3, 4)
"""The allowed numbers of segments in the path NAMESPACE/POD[/UID]/CONTAINER."""

NOT_ALLOWED: Final = text_response("405: Method Not Allowed", 405)
PROFILING_DISABLED: Final = "profiling endpoint is disabled.\n"
FLAGS_DISABLED: Final = "flags endpoint is disabled.\n"
NO_CHECKPOINTS: Final = "the container runtime of this node does not support checkpoints"


class Pods(PodLookup, Protocol):
    """The pods of this node."""

    def pods(self) -> Iterable[Pod]:
        """Return all pods."""
        ...


class KubeletApi:
    """The request handlers of the kubelet API."""

    def __init__(
        self,
        pods: Pods,
        runtime: ContainerRuntime,
        streams: Streams,
        stats: StatsProvider,
        claims: PvcMetrics,
        health: HealthChecks,
        configuration: Json,
        own_metrics: Callable[[], Iterable["Metric"]],
        probes: Callable[[], Iterable["Metric"]],
        relay: Relay,
    ) -> None:
        """`configuration` is a KubeletConfiguration; `own_metrics` and `probes` return metrics."""
        self._pods = pods
        self._runtime = runtime
        self._streams = streams
        self._stats_provider = stats
        self._pvc_metrics = claims
        self._health = health
        self._configuration = configuration
        self._own_metrics = Metrics(own_metrics)
        self._probe_metrics = probes
        self._relay = relay

    @property
    def routes(self) -> Mapping[str, Route]:
        """The handlers, by first path segment."""
        return {
            "healthz": partial(self._serve_health, "healthz"),
            "readyz": partial(self._serve_health, "readyz"),
            "pods": self._list_route(self._all_pods),
            "runningpods": self._list_route(self._running_pods),
            "stats": self._serve_stats,
            "metrics": self._serve_metrics,
            "configz": self._serve_configz,
            "logs": self._serve_node_logs,
            "containerLogs": _restrict(self._streams.logs, ("GET",), depths=(3,)),
            "exec": _restrict(self._streams.execute, STREAM_METHODS, POD_DEPTHS),
            "attach": _restrict(self._streams.attach, STREAM_METHODS, POD_DEPTHS),
            "portForward": _restrict(self._streams.forward, STREAM_METHODS, depths=(2, 3)),
            "run": _restrict(self._streams.run, ("POST",), POD_DEPTHS),
            "checkpoint": _restrict(self._refuse_checkpoint, ("POST",), depths=(3,)),
            "debug": self._refuse_debug,
        }

    async def _serve_health(
        self, endpoint: str, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        response = self._health.respond(endpoint, segments, Query(request.query))
        if response is None:
            return NOT_FOUND
        status, text = response
        return text_response(text, status)

    def _list_route(self, read: Callable[[], Awaitable[list[Json]]]) -> Route:
        async def handle(request: Request, reply: Reply, segments: list[str]) -> Response | None:
            return json_response(pod_list(await read()))

        return _restrict(handle, READ_METHODS, depths=(0,))

    async def _all_pods(self) -> list[Json]:
        return [as_list_item(pod) for pod in self._pods.pods()]

    async def _running_pods(self) -> list[Json]:
        pods = list(self._pods.pods())
        items = [as_running(pod, await self._runtime.inspect(pod.metadata.uid)) for pod in pods]
        return [item for item in items if item is not None]

    async def _serve_stats(
        self, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        if segments != ["summary"]:
            return NOT_FOUND
        only_cpu_and_memory = Query(request.query).flag("only_cpu_and_memory")
        summary = await self._stats_provider.summary(with_storage=not only_cpu_and_memory)
        if only_cpu_and_memory:
            summary = cpu_and_memory(summary)
        return Response(msgspec.json.encode(summary), JSON_TYPE)

    async def _serve_metrics(
        self, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        match segments:
            case []:
                text = self._own_metrics.text() + await self._pvc_metrics.metrics()
            case ["cadvisor"]:
                text = await self._stats_provider.cadvisor()
            case ["probes"]:
                text = exposition(self._probe_metrics())
            case ["resource"]:
                summary = await self._stats_provider.summary(with_storage=False)
                text = text_of(resource_metrics(summary))
            case ["relay", job]:  # the metrics of another component on this machine
                await self._relay.serve(job, request, reply)
                return None
            case ["slis"]:
                text = exposition(self._health.metrics())
            case _:
                return NOT_FOUND
        return Response(text, CONTENT_TYPE)

    async def _serve_configz(
        self, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        return json_response({"kubeletconfig": self._configuration})

    async def _serve_node_logs(
        self, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        if request.method not in READ_METHODS:
            return NOT_ALLOWED
        return await files.serve(reply, request.path.removeprefix("/logs").removeprefix("/"))

    async def _refuse_checkpoint(
        self, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        """Respond with 404 for an unknown container, and otherwise with 500."""
        namespace, name, container = segments
        pod = self._pods.find(namespace, name, "")
        if pod is None:
            raise RequestError(404, "pod does not exist")
        if container not in container_names(pod):
            raise RequestError(404, f"container {container} does not exist")
        raise RequestError(500, f"checkpointing of {'/'.join(segments)} failed ({NO_CHECKPOINTS})")

    async def _refuse_debug(
        self, request: Request, reply: Reply, segments: list[str]
    ) -> Response | None:
        match segments:
            case ["pprof", *_]:
                raise RequestError(405, PROFILING_DISABLED)
            case ["flags", "v"]:
                raise RequestError(405, FLAGS_DISABLED)
        return NOT_FOUND


def _restrict(route: Route, methods: Sequence[str], depths: Sequence[int]) -> Route:
    """Restrict a route to these methods and these numbers of further path segments."""

    async def handle(request: Request, reply: Reply, segments: list[str]) -> Response | None:
        if len(segments) not in depths or not all(segments):
            return NOT_FOUND
        if request.method not in methods:
            return NOT_ALLOWED
        return await route(request, reply, segments)

    return handle
