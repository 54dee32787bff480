"""Implements `pyb.wait`, which works like `kubectl wait`.

It parses what to wait for, watches the object, and explains a timeout.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable
from contextlib import aclosing, suppress
from functools import partial
from typing import NamedTuple

import orjson
import yaml

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.redaction import Redactor, hide_values
from pybernetes.machinery.resource import Json, Resource

from . import advice
from .forms import invalid
from .refusals import Refused, unless_refused

EVENTS_SHOWN = 20
EXPLAIN_S = 10.0
"""How long the diagnosis and the events of a failed wait may take."""
SECRETS = Resource("", "v1", "Secret", "secrets", namespaced=True)

Predicate = Callable[[Json | None], bool]
"""A predicate on an object, which is None if the object does not exist."""


UNTIL_EXAMPLES = (
    '"Ready", "condition=Ready=False", "jsonpath={.status.phase}=Running", "create", "delete"'
    " or a function"
)
_CONDITION = re.compile(
    r"(?!(?:status|spec|metadata)\.|(?:phase|for)=)"  # these would be mistakes, not conditions
    r"(?P<type>\w[\w./-]*)(?:=(?P<status>[\w.-]*))?"
)
"""Matches `Ready` and `Ready=False`."""
_JSONPATH = re.compile(
    r"""jsonpath=(?P<quote>['"]?)"""
    r"(?:\{(?P<braced_path>[^{}]+)\}"  # {.status.phase}
    r"""|(?P<bare_path>(?:\[.*?\]|[^={}\['"])+))"""  # .status.phase, with "=" only inside [...]
    r"(?P=quote)(?:=(?P<value>[^=].*))?"
)
"""Matches `jsonpath={.status.phase}=Running`. Quotes, braces and the value are optional."""


class Goal(NamedTuple):
    """What a wait is for."""

    description: str
    test: Predicate
    describe_actual: Callable[[Json], str] | None = None
    """Describes the state of an object that fails the test, for the message of a timeout."""


def goal_of(until: object) -> Goal:
    """Parse a `kubectl wait --for` value; a bare word is a condition. Raises ValueError."""
    text = re.sub(r"^--for[= ]", "", until) if isinstance(until, str) else ""
    if text == "delete":
        return Goal(text, lambda obj: obj is None)
    if text == "create":
        return Goal(text, lambda obj: obj is not None)
    if match := _JSONPATH.fullmatch(text):
        path = match["braced_path"] or match["bare_path"]
        expected = match["value"].strip("'\"") if match["value"] else None
        return _jsonpath_goal(text, path, expected)
    text = text.removeprefix("condition=")
    match = _CONDITION.fullmatch(text)
    if not match or text.startswith("jsonpath"):
        raise invalid("until", until, f"must be like {UNTIL_EXAMPLES}")
    name = match["type"]
    status = match["status"] or "True"
    return Goal(
        text,
        lambda obj: obj is not None and _has_condition(obj, name, status),
        partial(_describe_condition, name),
    )


def predicate_for(until: str) -> Predicate:
    """Return the predicate of `goal_of`."""
    return goal_of(until).test


def _jsonpath_goal(until: str, path_text: str, expected: str | None) -> Goal:
    """Return the goal that a field has the `expected` value; with None, that the field exists."""
    from pybernetes.services.apiserver.core.custom import jsonpath

    try:
        path = jsonpath.parse(
            path_text if path_text.lstrip().startswith((".", "$", "[")) else f".{path_text}"
        )
    except ValueError as error:
        raise invalid("until", until, f"{error}; must be like {UNTIL_EXAMPLES}") from None

    def test(obj: Json | None) -> bool:
        try:
            values = path.find(obj)
        except jsonpath.JsonPathError:  # a list may still grow; `describe_actual` shows the error
            return False
        if expected is None or not values:
            return bool(values)
        if len(values) > 1 or isinstance(values[0], dict | list):
            requirement = (
                "must lead to one string, number or boolean, as {.status.podIPs[0].ip} does"
            )
            raise invalid("until", until, requirement)
        value = values[0] if isinstance(values[0], str) else orjson.dumps(values[0]).decode()
        return value.strip() == expected.strip()

    def describe_actual(obj: Json) -> str:
        try:
            values = path.find(obj)
        except jsonpath.JsonPathError as error:
            return str(error)
        return f"the field is {orjson.dumps(values[0]).decode() if values else 'missing'}"

    return Goal(until, test, describe_actual)


def _describe_condition(name: str, obj: Json) -> str:
    """Return the status of a condition or, if there is none, what the user may have meant."""
    status = obj.get("status") or {}
    conditions = {
        condition.get("type", ""): condition.get("status")
        for condition in status.get("conditions") or ()
    }
    for condition_type, value in conditions.items():
        if condition_type.lower() == name.lower():
            is_current = value is None or _has_condition(obj, name, str(value))
            remark = "" if is_current else ", for an older generation"
            return f"{condition_type} is {value}{remark}"
    missing = "it has no such condition"
    if conditions:
        missing += f", only {', '.join(conditions)}"
    for field, value in status.items():
        if str(value).lower() == name.lower():  # such as the phase "Running"
            return f'{missing}; wait for "jsonpath={{.status.{field}}}={value}"'
    verb = name.lower().removesuffix("d")  # the user may have written "Deleted"
    if verb in ("create", "delete"):
        return f'{missing}; wait for "{verb}"'
    return missing


def _has_condition(obj: Json, name: str, status: str) -> bool:
    """Return whether a condition has the status and reflects the current generation."""
    object_status = obj.get("status", {})
    for condition in object_status.get("conditions", ()):
        if condition["type"].lower() == name.lower():
            observed = condition.get("observedGeneration", object_status.get("observedGeneration"))
            if observed is not None and observed < obj["metadata"].get("generation", 0):
                return False
            return str(condition["status"]).lower() == status.lower()
    return False


class TolerantPredicate:
    """Wraps a predicate, so that it is false while a field that it reads is missing."""

    def __init__(self, test: Predicate) -> None:
        self._test = test
        self.last_error = ""

    def __call__(self, obj: Json | None) -> bool:
        self.last_error = ""
        try:
            return self._test(obj)
        except (LookupError, StopIteration, TypeError, AttributeError) as error:
            if isinstance(error, TypeError | AttributeError) and "NoneType" not in str(error):
                raise  # a mistake in the predicate, which no later state corrects
            self.last_error = f"The predicate last raised {error!r}"
            return False


class _Watch:
    """Follows one object."""

    def __init__(
        self, client: ObjectsClient, resource: Resource, name: str, namespace: str
    ) -> None:
        self._client = client
        self._resource = resource
        self._namespace = namespace
        self._selector = f"metadata.name={name}"
        self.current: Json | None = None
        """The object's last known state; None while it does not exist."""

    async def until(self, test: Predicate) -> Json:
        """Return the object once the predicate holds; for a deleted object, its final state."""
        final_state: Json = {}  # the object in the latest watch event, even if that was a deletion
        while True:
            items, list_version = await self._client.list_raw_at(
                self._resource, self._namespace, field_selector=self._selector
            )
            self.current = items[0] if items else None
            if test(self.current):
                return self.current or final_state
            events = self._client.watch_raw(
                self._resource,
                self._namespace,
                resource_version=list_version,
                field_selector=self._selector,
            )
            with suppress(errors.Gone):  # list again
                async with aclosing(events):
                    async for event in events:
                        if event.type == "BOOKMARK":
                            continue
                        final_state = event.object
                        self.current = None if event.type == "DELETED" else event.object
                        if test(self.current):
                            return event.object


async def wait(
    client: ObjectsClient,
    resource: Resource,
    name: str,
    namespace: str,
    test: Predicate,
    description: str,
    timeout_s: float,
    diagnose: Callable[[], Awaitable[str]] | None = None,
    describe_actual: Callable[[Json], str] | None = None,
    *,
    is_temporary: bool = False,
    ends_on_refusal: bool = False,
) -> Json:
    """Return the object once the predicate holds; for a deleted object, its final state.

    On a timeout, raises AssertionError with the result of `diagnose`, the object's last state and
    the namespace's Events. `test`, `description` and `describe_actual` are the fields of a `Goal`.
    If the cluster `is_temporary`, the advice is about the test. With `ends_on_refusal`, a
    refused pod in the namespace counts as a timeout; see `refusals.py`.
    """
    test = TolerantPredicate(test)
    watch = _Watch(client, resource, name, namespace)
    refusal = ""
    try:
        async with asyncio.timeout(timeout_s):
            if not ends_on_refusal:
                return await watch.until(test)
            pod_name = name if resource.plural == "pods" else ""
            return await unless_refused(watch.until(test), client, namespace, pod_name)
    except Refused as error:
        refusal = str(error)
    except TimeoutError:
        pass  # explained below
    current = watch.current
    async with asyncio.TaskGroup() as tasks:
        events_task = tasks.create_task(_text_or_reason(events_of(client, namespace), "  Not read"))
        redactor_task = tasks.create_task(_redactor_for(client, namespace))
        diagnosis = await _text_or_reason(diagnose(), "No diagnosis") if diagnose else ""
    redactor = redactor_task.result()
    shown = current
    if current is not None and resource.kind == SECRETS.kind:
        shown = hide_values(current)
    where = f" in namespace {namespace}" if resource.namespaced else ""
    actual_state = f": {describe_actual(shown)}" if describe_actual and shown else ""
    last_state = _describe_last(redactor.redact_tree(shown))
    # For an existing built-in object, the diagnosis precedes the object's state. For a missing
    # object or a custom resource, the diagnosis is mostly about other objects, so it comes second.
    is_surely_built_in = "." not in resource.group  # a CRD's group always has a dot
    if current is not None and is_surely_built_in:
        details = [diagnosis, last_state]
    else:
        details = [last_state, diagnosis]
    ending_text = f", and {refusal}" if refusal else f" after {timeout_s:g} s{actual_state}"
    parts = (
        f"{resource.kind} {name}{where}: not {description}{ending_text}",
        test.last_error,
        *details,
        f"Events in its namespace:\n{events_task.result()}",
    )
    message = redactor.redact("\n\n".join(filter(None, parts)))
    raise AssertionError(advice.for_test(message) if is_temporary else message)


async def _redactor_for(client: ObjectsClient, namespace: str) -> Redactor:
    """Return the Redactor for a namespace's Secrets; an empty one if they cannot be listed."""
    with suppress(errors.ApiError, TimeoutError):  # an error must not hide the timeout
        async with asyncio.timeout(EXPLAIN_S):
            return Redactor(await client.list_raw(SECRETS, namespace))
    return Redactor()


async def _text_or_reason(text: Awaitable[str], failure_prefix: str) -> str:
    """Return a message part, or the reason it is missing; errors must not hide the timeout."""
    try:
        async with asyncio.timeout(EXPLAIN_S):
            return await text
    except TimeoutError:
        return f"{failure_prefix}: no response within {EXPLAIN_S:g} s"
    except Exception as error:
        return f"{failure_prefix}: {type(error).__name__}: {error}"


def _describe_last(last: Json | None) -> str:
    if last is None:
        return "The object does not exist."
    excerpt = {"status": last["status"]} if last.get("status") else last
    return f"Last observed:\n{yaml.safe_dump(excerpt, sort_keys=False).rstrip()}"


async def events_of(client: ObjectsClient, namespace: str) -> str:
    """Return the latest events of a namespace, one per line."""
    resource = Resource("", "v1", "Event", "events", namespaced=True)
    return "\n".join(_format_events(await client.list_raw(resource, namespace))) or "  none"


def _format_events(events: Iterable[Json]) -> list[str]:
    ordered = sorted(events, key=lambda event: int(event["metadata"]["resourceVersion"]))
    return [
        f"  {event.get('type')} {event.get('reason')} {event['involvedObject'].get('kind')}"
        f"/{event['involvedObject'].get('name')}: {event.get('message')}"
        for event in ordered[-EVENTS_SHOWN:]
    ]
