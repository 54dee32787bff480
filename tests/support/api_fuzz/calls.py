"""Fuzzes the gRPC Objects service, which has no OpenAPI document but the same resources."""

import time
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, Final

import grpc

from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc
from pybernetes.schema.scheme import ResourceType, Scheme
from pybernetes.schema.types import Type

from . import bodies
from .run import PROBLEMS_MAX, UPSTREAM_500S, Report
from .values import NAMES, NAMESPACES, TEXTS

CALL_S: Final = 10.0
_SERVER_ERRORS: Final = (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN)
_NO_RESPONSE: Final = (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE)
_EXPECTED_ERRORS: Final = ("Too large resource version", *UPSTREAM_500S)
_INT64: Final = (0, 1, 2, -1, 500, 2**63 - 1, -(2**63))
_MEDIA_TYPES: Final = ("application/json", "application/vnd.kubernetes.protobuf")

Call = Callable[[], Any]


class Caller:
    """Generates random calls for one stub."""

    def __init__(self, stub: Any, scheme: Scheme, random: Random) -> None:
        self._stub = stub
        self._scheme = scheme
        self._resources = list(scheme.resources())
        self._random = random
        self._kinds = (
            self._get,
            self._list,
            self._create,
            self._update,
            self._patch,
            self._delete,
            self._watch,
        )

    def draw(self) -> tuple[str, Any, Call]:
        """Return the name of a method, its request, and the call."""
        random = self._random
        resource_type = random.choice(self._resources)
        ref, type_ = self._ref(resource_type)
        build = random.choices(self._kinds, weights=(4, 4, 8, 6, 8, 3, 1))[0]
        name, request = build(ref, type_)
        method = getattr(self._stub, name)
        if name == "Watch":
            return name, request, lambda: list(method(request, timeout=CALL_S))
        return name, request, lambda: method(request, timeout=CALL_S)

    def _ref(self, served: ResourceType) -> tuple[pb.ResourceRef, Type]:
        random = self._random
        resource = served.resource
        name = random.choice(NAMES)
        namespace = random.choice(NAMESPACES)
        subresource = ""
        type_ = served.type
        if random.random() < 0.15:
            subresource = random.choice((*served.subresources, "status", "nonsense"))
            sub = served.subresources.get(subresource)
            if sub is not None:
                type_ = self._scheme.kind(sub.group, sub.version, sub.kind) or type_
        if random.random() < 0.1:
            name = random.choice(("", *TEXTS))[:300]
        if random.random() < 0.1:
            namespace = random.choice(("", *TEXTS))[:300]
        ref = pb.ResourceRef(
            group=resource.group,
            version=resource.version,
            resource=resource.plural if random.random() < 0.98 else random.choice(TEXTS)[:100],
            subresource=subresource,
            namespace=namespace,
            name=name,
        )
        return ref, type_

    def _text(self) -> str:
        return self._random.choice(TEXTS) if self._random.random() < 0.1 else ""

    def _selection(self) -> pb.Selection:
        return pb.Selection(label_selector=self._text(), field_selector=self._text())

    def _body(self, ref: pb.ResourceRef, type_: Type) -> dict[str, Any]:
        payload = self._random.choice(tuple(enumerate(_MEDIA_TYPES)))
        raw = bodies.body(self._random, type_, ref.name, payload[1])
        options = pb.WriteOptions(
            dry_run=self._random.random() < 0.1, field_validation=self._text()
        )
        return {"ref": ref, "object": raw, "options": options, "payload": payload[0]}

    def _get(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        return "Get", pb.GetRequest(ref=ref, resource_version=self._text())

    def _list(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        request = pb.ListRequest(
            ref=ref,
            selection=self._selection(),
            resource_version=self._text(),
            limit=self._random.choice(_INT64),
        )
        setattr(request, "continue", self._text())
        return "List", request

    def _watch(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        return "Watch", pb.WatchRequest(
            ref=ref,
            selection=self._selection(),
            resource_version=self._text(),
            allow_bookmarks=self._random.random() < 0.5,
            send_initial_events=self._random.random() < 0.5,
            timeout_seconds=1,
        )

    def _create(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        return "Create", pb.CreateRequest(**self._body(ref, type_))

    def _update(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        return "Update", pb.UpdateRequest(**self._body(ref, type_))

    def _patch(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        _, raw = bodies.patch(self._random, type_, ref.name)
        kind: Any = self._random.choice((0, 1, 2, 3, 4, 99))
        return "Patch", pb.PatchRequest(ref=ref, type=kind, patch=raw)

    def _delete(self, ref: pb.ResourceRef, type_: Type) -> tuple[str, Any]:
        options = self._scheme.types["meta.v1.DeleteOptions"]
        raw = b""
        if self._random.random() < 0.5:
            raw = bodies.body(self._random, options, ref.name, _MEDIA_TYPES[0])
        return "Delete", pb.DeleteRequest(ref=ref, options=raw)


def fuzz_calls(channel: grpc.Channel, scheme: Scheme, *, seed: str, seconds: float) -> Report:
    """Make calls sequentially until the deadline or PROBLEMS_MAX."""
    caller = Caller(pb_grpc.ObjectsStub(channel), scheme, Random(seed))
    report = Report()
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline and len(report.problems) < PROBLEMS_MAX:
        name, request, call = caller.draw()
        report.problems += [
            f"{problem}: {name} {str(request)[:2_000]}" for problem in _check_call(call, report)
        ]
    return report


def _check_call(call: Call, report: Report) -> Iterator[str]:
    """Make a call and yield the problems with its response."""
    try:
        call()
    except grpc.RpcError as error:
        code = error.code()
        details = error.details() or ""
        report.statuses[code.value[0]] += 1
        is_expected = any(text in details for text in _EXPECTED_ERRORS)
        if code in (*_SERVER_ERRORS, *_NO_RESPONSE) and not is_expected:
            yield f"{code.name} {details[:500]}"
    else:
        report.statuses[0] += 1
