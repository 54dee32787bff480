"""The rules of `pybernetes why` for the Gateway API.

They report Gateways, listeners and routes with an unhealthy condition, and routes without a
Gateway.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

import msgspec

from pybernetes.api.meta_v1 import Condition

from . import steps
from .findings import WARNING, Ref
from .gateway_objects import GATEWAYS, GatewayObject, gateways_of, objects_in
from .inquiry import APPLY_GRACE, Cause, Inquiry, creation_time, last_transition

PROGRAMMING_GRACE: Final = timedelta(minutes=1)
"""How long a controller may take to accept a Gateway or a route, and to assign an address."""
_HEALTHY_STATUS: Final = {
    "Conflicted": "False",
    "ResolvedRefs": "True",
    "Accepted": "True",
    "Programmed": "True",
    "PartiallyInvalid": "False",
}
"""The healthy status of each condition. Root causes come first, so they are reported first."""
_IN_PROGRESS_REASONS: Final = ("Pending", "AddressNotAssigned")


def check(inquiry: Inquiry, obj: GatewayObject) -> Iterator[Cause]:
    """Yield the faults of a Gateway or a route itself. Its Services are examined separately."""
    return _check_gateway(obj) if obj.resource.kind == "Gateway" else _check_route(inquiry, obj)


def _check_gateway(gateway: GatewayObject) -> Iterator[Cause]:
    """Yield the first fault of each listener or, if they have none, of the Gateway itself."""
    title = Ref.of(gateway).title
    causes: list[Cause] = []
    for listener in objects_in(gateway.status, "listeners"):
        subject = f'listener "{listener.get("name")}" of {title}'
        causes += _check_conditions(gateway, listener, subject)[:1]
    yield from causes or _check_conditions(gateway, gateway.status, title)[:1]


def _check_route(inquiry: Inquiry, route: GatewayObject) -> Iterator[Cause]:
    ref = Ref.of(route)
    parents = objects_in(route.status, "parents")
    for parent in parents:
        yield from _check_conditions(route, parent, ref.title)
    gateways = [Ref(GATEWAYS, "Gateway", *key) for key in dict.fromkeys(gateways_of(route))]
    missing = [gateway for gateway in gateways if inquiry.snapshot.is_known_missing(gateway)]
    for gateway in missing:
        advice = "Create the Gateway, or correct the route's parentRefs"
        next_steps = steps.kubectl_get(advice, "", GATEWAYS, "--all-namespaces")
        summary = f"{gateway.title} does not exist in namespace {gateway.namespace}."
        report_after = creation_time(route) + APPLY_GRACE
        yield Cause(
            reason="GatewayNotFound",
            summary=summary,
            chain=(ref, gateway),
            next_steps=next_steps,
            report_after=report_after,
        )
    if not parents and not missing:
        summary = f"No Gateway has accepted {ref.title}."
        next_steps = steps.kubectl(
            "Check its parentRefs, and the Gateway's controller", "describe", ref
        )
        report_after = creation_time(route) + PROGRAMMING_GRACE
        yield Cause(
            reason="NotAccepted",
            summary=summary,
            chain=(ref,),
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
            fallback_for=ref,
        )


def _check_conditions(obj: GatewayObject, status: Any, subject: str) -> list[Cause]:
    """Return the unhealthy conditions, except those about an earlier generation."""
    ref = Ref.of(obj)
    conditions = dict(_conditions(status))
    causes = []
    for type_, healthy_status in _HEALTHY_STATUS.items():
        condition = conditions.get(type_)
        if condition is None or condition.status == healthy_status:
            continue
        observed = condition.observed_generation
        is_outdated = observed and observed < obj.metadata.generation
        if is_outdated:
            continue
        grace = PROGRAMMING_GRACE if condition.reason in _IN_PROGRESS_REASONS else APPLY_GRACE
        report_after = max(creation_time(obj), last_transition(condition)) + grace
        summary = f"Condition {type_} of {subject} is {condition.status}."
        next_steps = steps.kubectl("Correct it, or the object that the message names", "edit", ref)
        if condition.reason == "Pending":
            next_steps = steps.kubectl_get(
                "Check the GatewayClass and its controller", "", "gatewayclass"
            )
        evidence = [condition.message] if condition.message else []
        causes.append(
            Cause(
                reason=condition.reason or type_,
                summary=summary,
                chain=(ref,),
                evidence=evidence,
                next_steps=next_steps,
                report_after=report_after,
            )
        )
    return causes


def _conditions(status: Any) -> Iterator[tuple[str, Condition]]:
    """Yield each well-formed condition of a status, with its type."""
    for entry in objects_in(status, "conditions"):
        with suppress(msgspec.ValidationError):  # a CRD without a schema admits anything
            condition = msgspec.convert(entry, Condition)
            yield condition.type, condition
