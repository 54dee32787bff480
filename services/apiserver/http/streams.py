"""Routes streaming subresources, and requests for extension API servers.

The subresources are log, exec, attach, portforward and proxy. Each streaming module is imported on
first use, to keep startup fast.

Source: Kubernetes pkg/registry/core/pod/rest/subresources.go and pkg/registry/core/pod/strategy.go
(streamLocation).
"""

import random
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import orjson

from pybernetes.component.tls import TlsFiles, client_ssl_context
from pybernetes.machinery.errors import BadRequest, MethodNotAllowed, Unavailable
from pybernetes.machinery.resource import Json
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.schema.types import Scalar, Type
from pybernetes.streaming.console import PROTOCOL_HEADER
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.query import Query

from ..auth.authn import User
from ..backends.agents import Nodes
from ..core import trees
from ..core.served_resources import NOT_ALLOWED_TEXT
from ..core.streams.containers import choose as choose_container
from ..core.streams.containers import spec_of as container_spec_of
from ..core.streams.proxying import ProxyName, parse_name, split_target
from ..operations import Operations
from ..targets import Target
from ..wire.messages import TEXT_TYPE, Answer, Request, Response, Upgrade
from . import logs

if TYPE_CHECKING:
    from .extensions import Extension

NEEDS_CREATE = frozenset({"attach", "exec", "portforward"})
"""Streams that need the verb `create`, whatever the HTTP method."""

KUBELET_PORT_FIELD = "status.daemonEndpoints.kubeletEndpoint.Port"

_TERMINAL_PHASES = ("Succeeded", "Failed")


class Streams:
    """Serves the streaming subresources."""

    def __init__(
        self,
        operations: Operations,
        nodes: Nodes,
        rng: random.Random,
        tls: TlsFiles | None,
    ) -> None:
        self._operations = operations
        self._nodes = nodes
        self._rng = rng
        self._tls = tls

    async def extension(self, group: str, version: str, user: User) -> "Extension | None":
        """Return the extension API server of a group, if an APIService names one."""
        from .extensions import Extensions

        extensions = Extensions(self._operations, self._nodes, self._rng, self._tls)
        return await extensions.find(group, version, user)

    async def respond(self, target: Target, request: Request) -> Answer:
        """Return the response for a streaming subresource request."""
        if target.subresource == "proxy":
            # `connect` opens no connection: it only runs admission for the verb `connect`.
            await self._operations.connect(
                target, partial(_connect_options, request.query, request.path)
            )
            return await self._proxy_upgrade(target, request)
        # An automatic rollback keeps the log of the pod that it deletes, encrypted ("sealed"). A
        # client passes that text here to have it decrypted, so the pod need not exist any more.
        is_log = target.subresource == "log" and request.method == "GET"
        if is_log and (sealed := request.query.text("sealed")):
            log = self._operations.sealed_logs.open(target.namespace, target.name, sealed)
            return Response(200, log, TEXT_TYPE)
        pod = await self.pod(target, request.query)
        if target.subresource == "log":
            return await logs.respond(pod, request, self._nodes, target.groups)
        if request.method not in ("GET", "POST"):
            raise MethodNotAllowed(NOT_ALLOWED_TEXT)
        if target.subresource == "portforward":
            return self._portforward_upgrade(pod, target, request)
        return self._console_upgrade(pod, target, request)

    async def pod(self, target: Target, query: Query) -> Json:
        """Return the pod that a stream is for. Unless it is a log, run admission first."""
        if target.subresource != "log":
            no_path = ""  # only the options of a proxy request have one
            await self._operations.connect(target, partial(_connect_options, query, no_path))
        return await self._get_object(target)

    async def _proxy_upgrade(self, target: Target, request: Request) -> Answer:
        """Return an upgrade that proxies the request to a pod, a Service or a node."""
        from .proxy import Proxying
        from .upstreams import Upstreams

        if target.served.resource.plural == "nodes":
            # The name in the URL may include a port, as in `node-1:9100`. The default is the
            # kubelet's.
            proxy_name = parse_name(target.name, "node")
            node = await self._get_object(replace(target, name=proxy_name.name))
            kubelet_port = str(trees.at(node, KUBELET_PORT_FIELD) or "")
            if proxy_name.port in ("", kubelet_port):
                await self._nodes.wait_reachable(proxy_name.name, target.groups)
                return self._kubelet_upgrade(node, replace(proxy_name, port=kubelet_port))
        upstream = await Upstreams(self._operations, self._rng).find(target)
        return Upgrade(Proxying(upstream, self._nodes).run)

    def _kubelet_upgrade(self, node: Json, proxy_name: ProxyName) -> Answer:
        """Return an upgrade that proxies the request to a node agent's kubelet API."""
        from .kubelet import KubeletProxying
        from .upstreams import of_node

        if self._tls is None or not proxy_name.port:
            raise Unavailable(f'node "{proxy_name.name}" has no kubelet endpoint')
        context = client_ssl_context(self._tls)
        return Upgrade(KubeletProxying(of_node(node, proxy_name), self._nodes, context).run)

    def _console_upgrade(self, pod: Json, target: Target, request: Request) -> Answer:
        """Return an upgrade that runs an exec or attach session."""
        from pybernetes.streaming.exec import Session

        node, start = console_start(pod, request.query, is_exec=target.subresource == "exec")
        protocols = _offered_protocols(request)

        async def run(opening: Opening) -> None:
            async with self._nodes.agent(node, target.groups) as agent:
                await Session(start, protocols).run(agent, opening)

        return Upgrade(run)

    def _portforward_upgrade(self, pod: Json, target: Target, request: Request) -> Answer:
        from pybernetes.streaming.portforward import PortForward, ports_of

        node, start = forward_start(pod)
        ports = ports_of(request.query.all("ports"))
        session = PortForward(start, ports, _offered_protocols(request))

        async def run(opening: Opening) -> None:
            async with self._nodes.agent(node, target.groups) as agent:
                await session.run(agent, opening)

        return Upgrade(run)

    async def _get_object(self, target: Target) -> Json:
        obj: Json = orjson.loads(
            await self._operations.get(Target(target.served, target.namespace, target.name))
        )
        return obj


def console_start(pod: Json, query: Query, *, is_exec: bool) -> tuple[str, pb.ExecStart]:
    """Return the node and the first message of an exec or attach session. Raises BadRequest."""
    start = _exec_start(pod, query, is_exec=is_exec)
    node = _node_of(pod)
    phase = trees.text_at(pod, "status.phase")
    if phase in _TERMINAL_PHASES:
        action = "exec into a container" if is_exec else "attach to a container"
        raise BadRequest(f"cannot {action} in a completed pod; current phase is {phase}")
    return node, start


def forward_start(pod: Json) -> tuple[str, pb.ForwardStart]:
    """Return the node and the first message, without a port, of a port-forward.

    Raises BadRequest.
    """
    node = _node_of(pod)
    phase = trees.text_at(pod, "status.phase")
    if phase != "Running":
        raise BadRequest(f"unable to forward port because pod is not running. phase={phase}")
    return node, pb.ForwardStart(
        namespace=trees.namespace_of(pod),
        pod=trees.name_of(pod),
        pod_uid=trees.text_at(pod, "metadata.uid"),
    )


def _connect_options(query: Query, path: str, options_type: Type) -> Json:
    """Convert a request's query parameters to an options kind, such as PodExecOptions."""
    options: Json = {}
    if "path" in options_type.fields:
        _prefix, proxied_path, _query = split_target(path)
        options["path"] = proxied_path
    for name, field in options_type.fields.items():
        if name not in query:
            continue
        values = query.all(name)
        if field.scalar is Scalar.BOOL:
            options[name] = query.flag(name)
        elif field.scalar is Scalar.INT32:  # the `ports` of a port-forward, such as `80,443`
            options[name] = [int(port) for port in ",".join(values).split(",") if port.isdecimal()]
        else:
            options[name] = values if field.repeated else values[0]
    return options


def _offered_protocols(request: Request) -> list[str]:
    """Return the SPDY subprotocols that the client offers. Raises BadRequest without upgrade."""
    if request.upgrade not in ("websocket", "spdy/3.1"):
        raise BadRequest("Upgrade request required")
    offered = request.header(PROTOCOL_HEADER)
    return [name.strip() for name in offered.split(",") if name.strip()]


def _node_of(pod: Json) -> str:
    """Return a pod's node. Raises BadRequest if the pod is not scheduled yet."""
    node = trees.text_at(pod, "spec.nodeName")
    if not node:
        raise BadRequest(f"pod {trees.name_of(pod)} does not have a host assigned")
    return node


def _exec_start(pod: Json, query: Query, *, is_exec: bool) -> pb.ExecStart:
    """Build the ExecStart message for exec or attach. Raises BadRequest."""
    container = choose_container(pod, query.text("container"))
    command = query.all("command") if is_exec else []
    if is_exec and not command:
        raise BadRequest("you must specify at least 1 command for the container")
    tty = query.flag("tty")
    stderr = query.flag("stderr")
    spec = container_spec_of(pod, container)
    if not is_exec:
        tty = tty and bool(spec.get("tty"))
    start = pb.ExecStart(
        container=pb.ContainerRef(
            namespace=trees.namespace_of(pod),
            pod=trees.name_of(pod),
            container=container,
            pod_uid=trees.text_at(pod, "metadata.uid"),
        ),
        command=command,
        tty=tty,
        stdin=query.flag("stdin"),
        stdout=query.flag("stdout"),
        stderr=stderr and not tty,
    )
    if not (start.stdin or start.stdout or start.stderr):
        raise BadRequest("you must specify at least one of stdin, stdout, stderr")
    return start
