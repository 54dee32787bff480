"""Gateways, listeners and routes whose conditions report a fault, and routes without a Gateway."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

import msgspec

from pybernetes.api.meta_v1 import Condition

from . import steps
from .findings import WARNING, Ref
from .gateway_objects import GATEWAYS, GatewayObject, entries, gateways_of
from .inquiry import APPLY_GRACE, Cause, Inquiry, created, last_transition

PROGRAMMING_GRACE: Final = timedelta(minutes=1)
"""How long a controller may take to accept a Gateway or a route, and to assign an address."""
_HEALTHY: Final = {
    "Conflicted": "False",
    "ResolvedRefs": "True",
    "Accepted": "True",
    "Programmed": "True",
    "PartiallyInvalid": "False",
}
"""The healthy status of each condition. A cause comes before the conditions that it fails too."""
_IN_PROGRESS: Final = ("Pending", "AddressNotAssigned")


def check(inquiry: Inquiry, obj: GatewayObject) -> Iterator[Cause]:
    """Yield the faults of a Gateway or a route itself. Its Services are examined separately."""
    return _gateway(obj) if obj.resource.kind == "Gateway" else _route(inquiry, obj)


def _gateway(gateway: GatewayObject) -> Iterator[Cause]:
    title = Ref.of(gateway).title
    causes = [
        cause
        for each in entries(gateway.status, "listeners")
        for cause in _faults(gateway, each, f'listener "{each.get("name")}" of {title}')[:1]
    ]
    yield from causes or _faults(gateway, gateway.status, title)[:1]


def _route(inquiry: Inquiry, route: GatewayObject) -> Iterator[Cause]:
    ref = Ref.of(route)
    parents = entries(route.status, "parents")
    for parent in parents:
        yield from _faults(route, parent, ref.title)
    gateways = [Ref(GATEWAYS, "Gateway", *each) for each in dict.fromkeys(gateways_of(route))]
    missing = [each for each in gateways if inquiry.snapshot.is_absent(each)]
    for each in missing:
        advice = "Create the Gateway, or correct the route's parentRefs"
        step = steps.get(advice, "", GATEWAYS, "--all-namespaces")
        summary = f"{each.title} does not exist in namespace {each.namespace}."
        due = created(route) + APPLY_GRACE
        yield Cause("GatewayNotFound", summary, (ref, each), (), step, due=due)
    if not parents and not missing:
        summary = f"No Gateway has accepted {ref.title}."
        step = steps.kubectl("Check its parentRefs, and the Gateway's controller", "describe", ref)
        due = created(route) + PROGRAMMING_GRACE
        yield Cause("NotAccepted", summary, (ref,), (), step, WARNING, due, unless=ref)


def _faults(obj: GatewayObject, status: Any, subject: str) -> list[Cause]:
    """Return the unhealthy conditions, except those about an earlier generation."""
    ref = Ref.of(obj)
    conditions = dict(_conditions(status))
    causes = []
    for type_, healthy in _HEALTHY.items():
        each = conditions.get(type_)
        if each is None or each.status == healthy:
            continue
        if each.observed_generation and each.observed_generation < obj.metadata.generation:
            continue
        grace = PROGRAMMING_GRACE if each.reason in _IN_PROGRESS else APPLY_GRACE
        due = max(created(obj), last_transition(each)) + grace
        summary = f"Condition {type_} of {subject} is {each.status}."
        step = steps.kubectl("Correct it, or the object that the message names", "edit", ref)
        if each.reason == "Pending":
            step = steps.get("Check the GatewayClass and its controller", "", "gatewayclass")
        evidence = [each.message] if each.message else []
        causes.append(Cause(each.reason or type_, summary, (ref,), evidence, step, due=due))
    return causes


def _conditions(status: Any) -> Iterator[tuple[str, Condition]]:
    for each in entries(status, "conditions"):
        with suppress(msgspec.ValidationError):  # a CRD without a schema admits anything
            condition = msgspec.convert(each, Condition)
            yield condition.type, condition
