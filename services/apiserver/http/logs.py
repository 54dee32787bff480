"""Logs of containers, from the pod's node agent.

Source: Kubernetes pkg/registry/core/pod/rest/log.go and pkg/apis/core/validation
(ValidatePodLogOptions).
"""

from collections.abc import AsyncGenerator, Collection

from pybernetes.machinery import errors
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import MethodNotAllowed
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.streaming import sockets
from pybernetes.transport.http.query import Query

from ..backends.agents import Nodes
from ..core import trees
from ..core.rules import checks
from ..core.served_resources import NOT_ALLOWED_TEXT
from ..core.streams.containers import choose as choose_container
from ..wire.messages import TEXT_TYPE, Answer, Request, Response, Stream
from . import log_socket

STREAM_S = 4 * 3600.0
"""Maximum duration of a followed log, as in the kubelet."""

_POD_LOG_OPTIONS = Resource("", "v1", "PodLogOptions", "podlogoptions", namespaced=True)
_STREAMS = ("All", "Stderr", "Stdout")


async def respond(pod: Json, request: Request, nodes: Nodes, groups: Collection[str]) -> Answer:
    """Return a container's log as a REST response."""
    if request.method != "GET":
        raise MethodNotAllowed(NOT_ALLOWED_TEXT)
    log = await open_log(pod, request.query, nodes, groups)
    if log is None:
        return Response(204, b"", TEXT_TYPE)
    if sockets.is_websocket_request(request):
        return log_socket.upgrade(request, log)
    return Stream(log, TEXT_TYPE)


async def open_log(
    pod: Json, query: Query, nodes: Nodes, groups: Collection[str]
) -> AsyncGenerator[bytes] | None:
    """Return the log that PodLogOptions select; None if the pod has no node yet."""
    if causes := list(_validate_options(query)):
        raise errors.invalid(_POD_LOG_OPTIONS, trees.name_of(pod), causes)
    request = pb.LogsRequest(
        container=pb.ContainerRef(
            namespace=trees.namespace_of(pod),
            pod=trees.name_of(pod),
            container=choose_container(pod, query.text("container")),
            pod_uid=trees.text_at(pod, "metadata.uid"),
        ),
        follow=query.flag("follow"),
        previous=query.flag("previous"),
        timestamps=query.flag("timestamps"),
        since_time=query.text("sinceTime"),
        since_seconds=query.number("sinceSeconds"),
        tail_lines=query.number("tailLines"),
        limit_bytes=query.number("limitBytes"),
        stream=query.text("stream"),
    )
    query.flag("insecureSkipTLSVerifyBackend")  # ignored: node agents' certificates are trusted
    node = trees.text_at(pod, "spec.nodeName")
    if not node:
        return None
    chunks = _stream_from_agent(nodes, node, groups, request)
    # Wait for the first chunk, so that an error becomes a response and not a broken stream.
    first = await anext(chunks, b"")
    return _prepend(first, chunks)


def _validate_options(query: Query) -> list[Cause]:
    """Return the validation errors of the PodLogOptions."""
    causes: list[Cause] = []
    minimums = {"tailLines": 0, "limitBytes": 1, "sinceSeconds": 1}
    for name, minimum in minimums.items():
        value = query.number(name)
        if value is not None and value < minimum:
            relation = "greater than or equal to" if minimum == 0 else "greater than"
            causes.append(checks.invalid(name, value, f"must be {relation} 0"))
    if query.text("sinceSeconds") and query.text("sinceTime"):
        causes.append(
            checks.forbidden("", "at most one of `sinceTime` or `sinceSeconds` may be specified")
        )
    stream = query.text("stream")
    if stream and stream not in _STREAMS:
        causes.append(checks.not_supported("stream", stream, _STREAMS))
    if stream in ("Stderr", "Stdout") and query.text("tailLines"):
        text = "`tailLines` and specific `stream` are mutually exclusive for now"
        causes.append(checks.forbidden("", text))
    return causes


async def _stream_from_agent(
    nodes: Nodes, node: str, groups: Collection[str], request: pb.LogsRequest
) -> AsyncGenerator[bytes]:
    """Yield the log as the node's agent streams it over gRPC."""
    async with nodes.agent(node, groups) as agent:
        call = agent.Logs(request, timeout=STREAM_S)
        try:
            if request.follow:
                # A followed log may be silent for a long time. An empty first chunk lets `open_log`
                # return, so that the client gets the response headers at once.
                await call.wait_for_connection()
                yield b""
            async for chunk in call:
                yield chunk.data
        finally:
            call.cancel()


async def _prepend(first: bytes, rest: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    try:
        yield first
        async for chunk in rest:
            yield chunk
    finally:
        await rest.aclose()
