"""`pybernetes status --verbose`: the status reports of the controller and the proxy."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import grpc
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.resource import Json
from pybernetes.rpc.controllers.v1_pb2 import ListControllersRequest
from pybernetes.rpc.controllers.v1_pb2_grpc import ControllersStub
from pybernetes.rpc.routes.v1_pb2 import ListRoutesRequest
from pybernetes.rpc.routes.v1_pb2_grpc import RoutesStub

from ..table import table
from .status import RESPONSE_TIMEOUT_S

NO_RESPONSE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)


def observe(spec: ClusterSpec) -> dict[str, Json]:
    """Return the reports of the services "controller" and "proxy", by these names.

    If a service cannot be queried, its report is `{"error": message}`.
    """

    async def query_both() -> dict[str, Json]:
        async with asyncio.TaskGroup() as tasks:
            queries = {
                name: tasks.create_task(_query(spec, name, read))
                for name, read in (("controller", _list_controllers), ("proxy", _list_routes))
            }
        return {name: task.result() for name, task in queries.items()}

    return asyncio.run(query_both())


async def _query(
    spec: ClusterSpec, name: str, read: Callable[[grpc.aio.Channel], Awaitable[Json]]
) -> Json:
    if name not in spec.ports:
        return {"error": f"This cluster has no {name}."}
    tls_files = TlsFiles.of_admin(spec.pki)
    try:
        async with dial(f"{LOOPBACK}:{spec.ports[name]}", tls_files) as channel:
            return await read(channel)
    except grpc.aio.AioRpcError as error:
        problem = "does not respond" if error.code() in NO_RESPONSE else "returned an error"
        return {"error": f"The {name} {problem}: {error.details()}"}
    except OSError as error:
        return {"error": f"Cannot query the {name} without the admin certificate: {error}"}


async def _list_controllers(channel: grpc.aio.Channel) -> Json:
    request = ListControllersRequest()
    return _to_json(await ControllersStub(channel).List(request, timeout=RESPONSE_TIMEOUT_S))


async def _list_routes(channel: grpc.aio.Channel) -> Json:
    routes: list[Json] = []
    request = ListRoutesRequest()
    while True:
        reply = await RoutesStub(channel).List(request, timeout=RESPONSE_TIMEOUT_S)
        routes += map(_to_json, reply.routes)
        if not reply.next_page_token:
            return {"routes": routes}
        request.page_token = reply.next_page_token


def _to_json(message: Message) -> Json:
    return MessageToDict(
        message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
    )


def format_details(details: dict[str, Json]) -> str:
    """Return a table for each report of `observe`, or why there is none."""
    blocks = []
    for name, format_lines in (("controller", _controller_lines), ("proxy", _route_lines)):
        report = details[name]
        blocks.append(report.get("error") or "\n".join(format_lines(report)))
    return "\n" + "\n\n".join(blocks)


def _controller_lines(report: Json) -> Iterator[str]:
    rows = (
        (
            *(str(controller[name]) for name in ("name", "queue_depth", "in_progress", "failing")),
            _format_last_error(controller["last_error"]) if "last_error" in controller else "",
        )
        for controller in report["controllers"]
    )
    yield from table(("CONTROLLER", "QUEUED", "IN PROGRESS", "FAILING", "LAST ERROR"), rows)
    if not report["is_leader"]:
        yield "The controller does not hold its lease: no controller runs."


def _format_last_error(error: Json) -> str:
    """Return one line without control characters: users and webhooks write parts of the text."""
    text = f"{error['time']} {error['key']}: {error['message']}"
    return "".join(character if character.isprintable() else " " for character in text)


def _route_lines(report: Json) -> Iterator[str]:
    rows = (
        (
            route["service"],
            f"{route['address']}/{route['protocol']}",
            f"{route['healthy_backend_count']}/{route['backend_count']}",
            str(route["connections"]),
            _route_problem(route),
        )
        for route in report["routes"]
    )
    return table(("SERVICE", "ADDRESS", "HEALTHY", "CONNECTIONS", "PROBLEM"), rows)


def _route_problem(route: Json) -> str:
    if route["error"]:
        return f"cannot listen: {route['error']}"
    if not route["backend_count"]:
        return "no ready endpoints"
    unhealthy = route["backend_count"] - route["healthy_backend_count"]
    if not unhealthy:
        return ""
    more = f" and {unhealthy - 1} more" if unhealthy > 1 else ""
    first_unhealthy = route["backends"][0]  # the proxy lists the unhealthy ones first
    return f"cannot connect to {first_unhealthy['address']}{more}"
