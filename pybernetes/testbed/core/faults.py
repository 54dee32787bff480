"""The faults that the fault proxy injects between an operator and the API server.

A `Fault` is an action with a selector. A test sets it through `pyb.faults`, and `Faults` then
tracks it as a `SetFault`. A request passes three stages: the fault's selector matches it
(selected), the fault is due for it (picked), and the action takes effect (hit, or fired). This
module only decides; `proxy/` carries the actions out.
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

_SELECTOR: Final = ("verb", "name", "occurrence", "times")
_OPTIONS: Final[dict[str, tuple[str, ...]]] = {
    "fail": (*_SELECTOR, "code"),
    "lose_response": _SELECTOR,
    "delay": (*_SELECTOR, "seconds"),
    "kill_before": _SELECTOR,
    "kill_after": _SELECTOR,
    "delay_watch": ("seconds",),
    "end_watch": (),
    "expire_watch": (),
    "stale_list": ("seconds",),
}
"""The fields that each action uses, besides the resource and the namespace."""

_RESOURCE: Final = re.compile(r"\*|[a-z0-9][-a-z0-9.]*(/[a-z]+)?")
"""Matches `*`, or a resource such as `secrets` or `deployments.apps/status`."""
_ERRORS: Final = {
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
        if self.action not in _OPTIONS:
            raise ValueError(f"unknown fault {self.action!r}; use one of: {', '.join(_OPTIONS)}")
        if problem := self._problem():
            raise ValueError(f"{self.action}: {problem}")

    def _problem(self) -> str:
        """Return what is wrong with the fields, or ""."""
        for option in self._options():
            if option not in (*_OPTIONS[self.action], "resource", "namespace"):
                return f"{option} does not apply to this fault"
        for option in ("name", "namespace"):
            value = getattr(self, option)
            if not isinstance(value, str):
                return f"{option} must be a string, not {value!r}"
        if problem := selector_problem(self.verb, self.resource):
            return problem
        if not _is_count(self.occurrence):
            return f"occurrence must be 1 or more, not {self.occurrence!r}"
        if self.times is not None and not _is_count(self.times):
            return f"times must be 1 or more, or None, not {self.times!r}"
        if self.code not in _ERRORS:
            return f"code must be one of {', '.join(map(str, _ERRORS))}, not {self.code!r}"
        seconds: object = self.seconds
        if seconds is None or (isinstance(seconds, int | float) and 0 < seconds < math.inf):
            return ""
        return f"seconds must be a positive number or None, not {seconds!r}"

    def _options(self) -> dict[str, object]:
        """Return the fields that differ from their defaults."""
        return {
            field.name: getattr(self, field.name)
            for field in fields(self)
            if field.name != "action" and getattr(self, field.name) != field.default
        }

    @classmethod
    def at(
        cls, action: Action, request: Request, *, code: int = 500, seconds: float | None = None
    ) -> "Fault":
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
    def is_on_requests(self) -> bool:
        """Whether it selects requests by verb, name and occurrence."""
        return "verb" in _OPTIONS[self.action]

    def selects(self, request: Request) -> bool:
        """Return whether the selector matches a request, whatever its occurrence."""
        return matches(request, self.verb, self.resource, self.name, self.namespace)

    def line(self, namespace: str = "") -> str:
        """Return the statement that sets this fault in a test whose namespace is `namespace`."""
        options = self._options()
        positional = ("verb", "resource") if self.is_on_requests else ("resource",)
        arguments = [json.dumps(getattr(self, name)) for name in positional]
        for option, value in options.items():
            if option == "namespace" and value == namespace:
                arguments.append("namespace=pyb.namespace")
            elif option not in positional:
                text = json.dumps(value) if isinstance(value, str) else repr(value)
                arguments.append(f"{option}={text}")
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
    if not _RESOURCE.fullmatch(resource):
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
    error = _ERRORS[code](f"cannot {request.verb} {subject}: injected fault")
    status = error.to_status() | {"details": details}
    if code == errors.TooManyRequests.http_code:
        details["retryAfterSeconds"] = RETRY_AFTER_S
    elif code == errors.Conflict.http_code and request.verb == "create":
        status["reason"] = errors.AlreadyExists.reason
    return status


@dataclass(slots=True, eq=False)
class SetFault:
    """A fault that has been set, and what became of it."""

    fault: Fault
    revision: int = 0
    """The cluster's resourceVersion when it was set."""
    selected: int = 0
    """The number of requests that its selector has matched."""
    picked: int = 0
    """The number of requests for which `Faults.pick` has chosen this fault."""
    picked_at: float | None = None
    """When it was last picked, by `time.monotonic`."""
    hits: int = 0
    """How often it has taken effect."""
    is_removed: bool = False

    def why_not_fired(self, requests: Collection[Request]) -> str:
        """Return an error message that compares the selector with the operator's requests."""
        fault = self.fault
        of_resource = [
            request
            for request in requests
            if matches(request, ANY, fault.resource, name="", namespace="")
        ]
        if self.selected:
            reason = f"it selected {self.selected} of the operator's requests"
        elif fault.action == "stale_list" and of_resource:
            reason = "no list since had resourceVersion=0 or was streamed; others are never stale"
        elif fault.action == "delay_watch" and any(
            request.verb == "watch" for request in of_resource
        ):
            reason = "no watch that it selects had an event"
        elif of_resource:
            reason = f"its resource had these requests: {summary(of_resource, with_names=True)}"
        else:
            reason = f"the operator's requests: {summary(requests)}"
        return f"{fault} never fired; {reason}"


class Faults:
    """The faults of one test, which one or more proxies inject."""

    def __init__(self) -> None:
        self.all: list[SetFault] = []
        """Every fault that was set, including removed ones."""
        self.listeners: list[Callable[[], None]] = []
        """Called after a fault has been set or removed, or has fired for the first time."""

    def add(self, fault: Fault, revision: int = 0) -> SetFault:
        """Set a fault. `revision` is the cluster's, which a `stale_list` needs."""
        if fault.action == "stale_list" and not revision:
            raise ValueError("stale_list: no resourceVersion is known yet")
        added = SetFault(fault, revision)
        self.all.append(added)
        self.notify()
        return added

    def remove(self, fault: SetFault) -> None:
        """Remove a fault, which releases whatever it holds back."""
        fault.is_removed = True
        self.notify()

    def clear(self, requests: Collection[Request]) -> list[str]:
        """Remove all faults; return a message for each of them that never fired."""
        active = [fault for fault in self.all if not fault.is_removed]
        for fault in active:
            self.remove(fault)
        return [
            fault.why_not_fired(requests) for fault in active if not fault.hits and not fault.picked
        ]

    def hit(self, fault: SetFault) -> None:
        """Count that a fault has taken effect."""
        fault.hits += 1
        if fault.hits == 1:
            self.notify()

    def notify(self) -> None:
        """Call the listeners, so that the proxies recheck what they are delaying."""
        for listener in self.listeners:
            listener()

    def selecting(self, request: Request, *actions: Action) -> list[SetFault]:
        """Return the faults with one of these actions that are set and select a request."""
        return [
            entry
            for entry in self.all
            if not entry.is_removed
            and entry.fault.action in actions
            and entry.fault.selects(request)
        ]

    def pick(self, request: Request, now: float) -> SetFault | None:
        """Count a request for every fault that selects it; return the oldest due one, if any."""
        due = []
        for entry in self.all:
            fault = entry.fault
            if entry.is_removed or not fault.selects(request):
                continue
            if fault.is_on_requests or (fault.action == "stale_list" and request.allows_stale):
                entry.selected += 1
                has_hits_left = fault.times is None or entry.picked < fault.times
                if entry.selected >= fault.occurrence and has_hits_left:
                    due.append(entry)
        if not due:
            return None
        oldest = due[0]
        oldest.picked += 1
        oldest.picked_at = now
        return oldest

    def event_time(self, watch: Request, arrived_at: float) -> float:
        """Return when to deliver a watch event; infinity if it must wait until a fault is removed.

        A `stale_list` fault also delays events, counted from the list. Otherwise the watch would
        correct the operator's cache before the operator acts on the stale data.
        """
        times = [arrived_at]
        for entry in self.selecting(watch, "delay_watch", "stale_list"):
            start = arrived_at if entry.fault.action == "delay_watch" else entry.picked_at
            if start is not None:
                times.append(start + (entry.fault.seconds or math.inf))
        return max(times)
