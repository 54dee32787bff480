"""The faults that the fault proxy injects.

This module only decides; `proxy/` performs the actions.

For example, `Fault("fail", "create", "secrets", occurrence=2)` selects every create of a Secret,
and is due for the second one. When the proxy has refused that request, the fault has one hit: it
has fired.
"""

import json
import math
import re
from collections.abc import Callable, Collection
from dataclasses import fields
from fnmatch import fnmatchcase
from typing import Final, Literal

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .requests import VERBS, Request, summary

Action = Literal[
    "fail",
    "lose_response",
    "delay",
    "kill_before",
    "kill_after",
    "delay_watch",
    "end_watch",
    "expire_watch",
    "stale_list",
]
"""What a fault does. Each action is also the name of a method of `pyb.faults`."""

WRITE: Final = "write"
"""In place of a verb: any write."""
ANY: Final = "*"
"""In place of a verb or a resource: all of them."""

_REQUEST_FIELDS: Final = ("verb", "name", "occurrence", "times")
_FIELDS_BY_ACTION: Final[dict[str, tuple[str, ...]]] = {
    "fail": (*_REQUEST_FIELDS, "code"),
    "lose_response": _REQUEST_FIELDS,
    "delay": (*_REQUEST_FIELDS, "seconds"),
    "kill_before": _REQUEST_FIELDS,
    "kill_after": _REQUEST_FIELDS,
    "delay_watch": ("seconds",),
    "end_watch": (),
    "expire_watch": (),
    "stale_list": ("seconds",),
}
"""The fields that each action uses, besides the resource and the namespace."""

_RESOURCE_PATTERN: Final = re.compile(r"\*|[a-z0-9][-a-z0-9.]*(/[a-z]+)?")
"""Matches `*`, or a resource such as `secrets` or `deployments.apps/status`."""
_ERROR_BY_CODE: Final = {
    error.http_code: error
    for error in (
        errors.Forbidden,
        errors.NotFound,
        errors.Conflict,
        errors.Gone,
        errors.TooManyRequests,
        errors.Internal,
        errors.Unavailable,
        errors.Timeout,
    )
}
RETRY_AFTER_S: Final = 1
"""The Retry-After of an injected 429; it is the least that Kubernetes sends."""


@dataclass(frozen=True, slots=True)
class Fault:
    """An action, and the requests that it applies to. Raises ValueError if it is invalid.

    The actions on watches and `stale_list` select only by resource and namespace.
    """

    action: Action
    verb: str = ANY
    resource: str = ANY
    """A plural with an optional group and subresource: `secrets`, `deployments.apps/status`."""
    name: str = ""
    """A name or a shell pattern; empty for all."""
    namespace: str = ""
    """A name or a shell pattern; empty for all."""
    occurrence: int = 1
    """Which selected request is the first to be hit: 1 is the first after the fault is set."""
    times: int | None = 1
    """How many requests are hit; None for all until the fault is removed."""
    code: int = 500
    seconds: float | None = None
    """The delay; None means until the fault is removed."""

    def __post_init__(self) -> None:
        if self.action not in _FIELDS_BY_ACTION:
            actions = ", ".join(_FIELDS_BY_ACTION)
            raise ValueError(f"unknown fault {self.action!r}; use one of: {actions}")
        if problem := self._problem():
            raise ValueError(f"{self.action}: {problem}")

    def _problem(self) -> str:
        """Return what is wrong with the fields, or ""."""
        for field_name in self._non_default_fields():
            if field_name not in (*_FIELDS_BY_ACTION[self.action], "resource", "namespace"):
                return f"{field_name} does not apply to this fault"
        for field_name in ("name", "namespace"):
            value = getattr(self, field_name)
            if not isinstance(value, str):
                return f"{field_name} must be a string, not {value!r}"
        if problem := selector_problem(self.verb, self.resource):
            return problem
        if not _is_count(self.occurrence):
            return f"occurrence must be 1 or more, not {self.occurrence!r}"
        if self.times is not None and not _is_count(self.times):
            return f"times must be 1 or more, or None, not {self.times!r}"
        if self.code not in _ERROR_BY_CODE:
            codes = ", ".join(map(str, _ERROR_BY_CODE))
            return f"code must be one of {codes}, not {self.code!r}"
        seconds: object = self.seconds
        if seconds is None or (isinstance(seconds, int | float) and 0 < seconds < math.inf):
            return ""
        return f"seconds must be a positive number or None, not {seconds!r}"

    def _non_default_fields(self) -> dict[str, object]:
        """Return the fields that differ from their defaults."""
        return {
            field.name: getattr(self, field.name)
            for field in fields(self)
            if field.name != "action" and getattr(self, field.name) != field.default
        }

    @classmethod
    def for_request(
        cls, action: Action, request: Request, *, code: int = 500, seconds: float | None = None
    ) -> Fault:
        """Return a fault that hits the same request in another run of the test.

        The fault must be set before that run begins. A generated name, such as `web-x7k2p`, becomes
        the pattern `web-?????`.
        """
        name = request.stable_name if request.generate_name else _escape_pattern(request.name)
        return cls(
            action,
            verb=request.verb,
            resource=request.target,
            name=name,
            namespace=request.namespace,
            occurrence=request.occurrence,
            code=code,
            seconds=seconds,
        )

    @property
    def selects_by_verb(self) -> bool:
        """Whether it selects requests by verb, name and occurrence."""
        return "verb" in _FIELDS_BY_ACTION[self.action]

    def selects(self, request: Request) -> bool:
        """Return whether the selector matches a request, whatever its occurrence."""
        return matches(request, self.verb, self.resource, self.name, self.namespace)

    def counts(self, request: Request) -> bool:
        """Return whether a request that the fault selects counts towards `occurrence`."""
        if self.action == "stale_list":
            return request.allows_stale
        return self.selects_by_verb

    def line(self, namespace: str = "") -> str:
        """Return the statement that sets this fault in a test whose namespace is `namespace`."""
        positional = ("verb", "resource") if self.selects_by_verb else ("resource",)
        arguments = [json.dumps(getattr(self, name)) for name in positional]
        for field_name, value in self._non_default_fields().items():
            if field_name == "namespace" and value == namespace:
                arguments.append("namespace=pyb.namespace")
            elif field_name not in positional:
                text = json.dumps(value) if isinstance(value, str) else repr(value)
                arguments.append(f"{field_name}={text}")
        return f"pyb.faults.{self.action}({', '.join(arguments)})"

    def __str__(self) -> str:
        return self.line()


def _is_count(value: object) -> bool:
    return isinstance(value, int) and value >= 1


def _escape_pattern(name: str) -> str:
    """Return a shell pattern that matches only `name`: `a*` becomes `a[*]`.

    The names of RBAC objects may contain such characters.
    """
    return re.sub(r"[*?[]", r"[\g<0>]", name)


def selector_problem(verb: str, resource: str) -> str:
    """Return what is wrong with a verb and a resource, or ""."""
    if verb not in (*VERBS, WRITE, ANY):
        return f"unknown verb {verb!r}; use one of: {', '.join((*VERBS, WRITE, ANY))}"
    if not _RESOURCE_PATTERN.fullmatch(resource):
        return f"{resource!r} is not a resource such as secrets or deployments.apps/status"
    return ""


def matches(request: Request, verb: str, resource: str, name: str, namespace: str) -> bool:
    """Return whether a request is for a resource and fits a selector, as in `Fault`."""
    has_verb = request.is_write if verb == WRITE else verb in (ANY, request.verb)
    return (
        has_verb
        and bool(request.resource)
        and resource in (ANY, request.target)
        and fnmatchcase(request.name, name or ANY)
        and fnmatchcase(request.namespace, namespace or ANY)
    )


def status_of(code: int, request: Request) -> Json:
    """Return the Status with which the API server would refuse a request."""
    details: Json = {"name": request.name, "group": request.group, "kind": request.resource}
    details = {key: value for key, value in details.items() if value}
    subject = f'{request.target} "{request.name}"' if request.name else request.target
    error = _ERROR_BY_CODE[code](f"cannot {request.verb} {subject}: injected fault")
    status = error.to_status() | {"details": details}
    if code == errors.TooManyRequests.http_code:
        details["retryAfterSeconds"] = RETRY_AFTER_S
    elif code == errors.Conflict.http_code and request.verb == "create":
        status["reason"] = errors.AlreadyExists.reason
    return status


@dataclass(slots=True, eq=False)
class Injection:
    """One setting of a fault, and what has become of it."""

    fault: Fault
    revision: int = 0
    """The cluster's resourceVersion when the fault was set."""
    selected_count: int = 0
    """The number of requests that the fault has selected."""
    due_count: int = 0
    """The number of requests for which the fault was due, even if it has yet to take effect."""
    last_due_at: float | None = None
    """When the fault was last due, by `time.monotonic`."""
    hits: int = 0
    """How often the fault has taken effect."""
    is_removed: bool = False

    @property
    def was_never_used(self) -> bool:
        """Whether the fault has neither fired nor is about to."""
        return not self.hits and not self.due_count

    def why_not_fired(self, requests: Collection[Request]) -> str:
        """Return an error message that compares the selector with the operator's requests."""
        fault = self.fault
        resource_requests = [
            request
            for request in requests
            if matches(request, ANY, fault.resource, name="", namespace="")
        ]
        has_watch = any(request.verb == "watch" for request in resource_requests)
        if self.selected_count:
            reason = f"it selected {self.selected_count} of the operator's requests"
        elif fault.action == "stale_list" and resource_requests:
            reason = "no list since had resourceVersion=0 or was streamed; others are never stale"
        elif fault.action == "delay_watch" and has_watch:
            reason = "no watch that it selects had an event"
        elif resource_requests:
            listed = summary(resource_requests, with_names=True)
            reason = f"its resource had these requests: {listed}"
        else:
            reason = f"the operator's requests: {summary(requests)}"
        return f"{fault} never fired; {reason}"


class Faults:
    """The faults of one test, which one or more proxies inject."""

    def __init__(self) -> None:
        self.injections: list[Injection] = []
        """Every fault that was set, including removed ones."""
        self.listeners: list[Callable[[], None]] = []
        """Called after a fault has been set or removed, or has fired for the first time."""

    def add(self, fault: Fault, revision: int = 0) -> Injection:
        """Set a fault. `revision` is the cluster's, which a `stale_list` needs."""
        if fault.action == "stale_list" and not revision:
            raise ValueError("stale_list: no resourceVersion is known yet")
        injection = Injection(fault, revision)
        self.injections.append(injection)
        self.notify()
        return injection

    def remove(self, injection: Injection) -> None:
        """Remove a fault, which releases whatever it holds back."""
        injection.is_removed = True
        self.notify()

    def clear(self, requests: Collection[Request]) -> list[str]:
        """Remove all faults; return a message for each of them that never fired."""
        active = [injection for injection in self.injections if not injection.is_removed]
        for injection in active:
            self.remove(injection)
        unused = [injection for injection in active if injection.was_never_used]
        return [injection.why_not_fired(requests) for injection in unused]

    def record_hit(self, injection: Injection) -> None:
        """Count that a fault has taken effect."""
        injection.hits += 1
        if injection.hits == 1:
            self.notify()

    def notify(self) -> None:
        """Call the listeners, so that the proxies recheck what they are delaying."""
        for listener in self.listeners:
            listener()

    def selecting(self, request: Request, *actions: Action) -> list[Injection]:
        """Return the active injections that have one of these actions and select a request."""
        return [
            injection
            for injection in self.injections
            if not injection.is_removed
            and injection.fault.action in actions
            and injection.fault.selects(request)
        ]

    def pick(self, request: Request, now: float) -> Injection | None:
        """Count a request for every fault that selects it; return the oldest due one, if any."""
        due = []
        for injection in self.injections:
            fault = injection.fault
            if injection.is_removed or not fault.selects(request) or not fault.counts(request):
                continue
            injection.selected_count += 1
            has_hits_left = fault.times is None or injection.due_count < fault.times
            if injection.selected_count >= fault.occurrence and has_hits_left:
                due.append(injection)
        if not due:
            return None
        oldest = due[0]
        oldest.due_count += 1
        oldest.last_due_at = now
        return oldest

    def delivery_time(self, watch: Request, arrived_at: float) -> float:
        """Return when to deliver a watch event; infinity if it must wait until a fault is removed.

        A `stale_list` fault also delays events, counted from the list. Otherwise the watch would
        correct the operator's cache before the operator acts on the stale data.
        """
        times = [arrived_at]
        for injection in self.selecting(watch, "delay_watch", "stale_list"):
            is_stale_list = injection.fault.action == "stale_list"
            start = injection.last_due_at if is_stale_list else arrived_at
            if start is not None:
                times.append(start + (injection.fault.seconds or math.inf))
        return max(times)
