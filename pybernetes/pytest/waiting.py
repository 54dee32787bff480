"""Waits for an object with a watch, and explains a timeout."""

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

import orjson
import yaml

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.tasks import TaskGroup

from .forms import invalid

EVENTS_SHOWN = 20
EXPLAIN_S = 10.0
"""How long the diagnosis and the events of a failed wait may take."""

Predicate = Callable[[Json | None], bool]
"""A predicate on an object, which is None if the object does not exist."""


FORMS = (
    '"Ready", "condition=Ready=False", "jsonpath={.status.phase}=Running", "create", "delete"'
    " or a function"
)
_CONDITION = re.compile(r"(?!(?:status|spec|metadata)\.|(?:phase|for)=)(\w[\w./-]*)(?:=([\w.-]*))?")
_JSONPATH = re.compile(
    r"""jsonpath=(['"]?)(?:\{([^{}]+)\}|((?:\[.*?\]|[^={}\['"])+))\1(?:=([^=].*))?"""
)


class Goal(NamedTuple):
    """What a wait is for."""

    description: str
    test: Predicate
    instead: Callable[[Json], str] | None = None
    """Says what an object has instead."""


def goal_of(until: object) -> Goal:
    """Parse a `kubectl wait --for` value; a bare word is a condition. Raises ValueError."""
    text = re.sub(r"^--for[= ]", "", until) if isinstance(until, str) else ""
    if text == "delete":
        return Goal(text, lambda obj: obj is None)
    if text == "create":
        return Goal(text, lambda obj: obj is not None)
    if match := _JSONPATH.fullmatch(text):
        return _jsonpath_goal(text, match[2] or match[3], match[4] and match[4].strip("'\""))
    text = text.removeprefix("condition=")
    if text.startswith("jsonpath") or not (match := _CONDITION.fullmatch(text)):
        raise invalid("until", until, f"must be like {FORMS}")
    name = match[1]
    status = match[2] or "True"
    return Goal(
        text,
        lambda obj: obj is not None and _has_condition(obj, name, status),
        partial(_describe_condition, name),
    )


def predicate_for(until: str) -> Predicate:
    """Return the predicate of `goal_of`."""
    return goal_of(until).test


def _jsonpath_goal(until: str, text: str, expected: str | None) -> Goal:
    """Return the goal that a field has a value, or without one that it exists."""
    from pybernetes.services.apiserver.core.custom import jsonpath

    try:
        path = jsonpath.parse(text if text.lstrip().startswith((".", "$", "[")) else f".{text}")
    except ValueError as error:
        raise invalid("until", until, f"{error}; must be like {FORMS}") from None

    def test(obj: Json | None) -> bool:
        try:
            values = path.find(obj)
        except jsonpath.JsonPathError:  # a list may still grow; `instead` shows the error
            return False
        if expected is None or not values:
            return bool(values)
        if len(values) > 1 or isinstance(values[0], dict | list):
            right = "must lead to one string, number or boolean, as {.status.podIPs[0].ip} does"
            raise invalid("until", until, right)
        value = values[0] if isinstance(values[0], str) else orjson.dumps(values[0]).decode()
        return value.strip() == expected.strip()

    def instead(obj: Json) -> str:
        try:
            values = path.find(obj)
        except jsonpath.JsonPathError as error:
            return str(error)
        return f"the field is {orjson.dumps(values[0]).decode() if values else 'missing'}"

    return Goal(until, test, instead)


def _describe_condition(name: str, obj: Json) -> str:
    status = obj.get("status") or {}
    found = {each.get("type", ""): each.get("status") for each in status.get("conditions") or ()}
    for type_, value in found.items():
        if type_.lower() == name.lower():
            is_current = value is None or _has_condition(obj, name, str(value))
            return f"{type_} is {value}{'' if is_current else ', for an older generation'}"
    missing = f"it has no such condition{', only ' if found else ''}{', '.join(found)}"
    verb = re.match("(create|delete)(?=d?$)", name.lower())
    for field, value in status.items():
        if str(value).lower() == name.lower():
            return f'{missing}; wait for "jsonpath={{.status.{field}}}={value}"'
    return f'{missing}; wait for "{verb[0]}"' if verb else missing


def _has_condition(obj: Json, name: str, status: str) -> bool:
    """Return whether a condition has the status and reflects the current generation."""
    object_status = obj.get("status", {})
    for condition in object_status.get("conditions", ()):
        if condition["type"].lower() == name.lower():
            observed_generation = condition.get(
                "observedGeneration", object_status.get("observedGeneration")
            )
            if observed_generation is not None and observed_generation < obj["metadata"].get(
                "generation", 0
            ):
                return False
            return str(condition["status"]).lower() == status.lower()
    return False


class Attempts:
    """A predicate that is false while a field that it reads is missing."""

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


async def wait(
    client: ObjectsClient,
    resource: Resource,
    name: str,
    namespace: str,
    test: Predicate,
    described: str,
    timeout_s: float,
    diagnose: Callable[[], Awaitable[str]] | None = None,
    instead: Callable[[Json], str] | None = None,
) -> Json:
    """Return the object once the predicate holds; for a deleted object, its final state.

    Raises AssertionError with the timeout, the result of `diagnose`, the last state and the events.
    """
    test = attempts = Attempts(test)
    selector = f"metadata.name={name}"
    last: Json | None = None
    final_state: Json = {}
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                items, since = await client.list_raw_at(
                    resource, namespace, field_selector=selector
                )
                last = items[0] if items else None
                if test(last):
                    return last or final_state
                events = client.watch_raw(
                    resource, namespace, resource_version=since, field_selector=selector
                )
                try:
                    async with aclosing(events):
                        async for event in events:
                            if event.type == "BOOKMARK":
                                continue
                            final_state = event.object
                            last = None if event.type == "DELETED" else event.object
                            if test(last):
                                return event.object
                except errors.Gone:
                    pass  # relist
    except TimeoutError:
        pass
    async with TaskGroup() as tasks:
        events_read = tasks.create_task(_bounded(events_of(client, namespace), "  Not read"))
        diagnosis = await _bounded(diagnose(), "No diagnosis") if diagnose else ""
    where = f" in namespace {namespace}" if resource.namespaced else ""
    found = f": {instead(last)}" if instead and last else ""
    # The findings for a missing object or a custom resource are mostly about other objects.
    is_own = last is not None and "." not in resource.group
    parts = (
        f"{resource.kind} {name}{where}: not {described} after {timeout_s:g} s{found}",
        attempts.last_error,
        *((diagnosis, _describe_last(last)) if is_own else (_describe_last(last), diagnosis)),
        f"Events in its namespace:\n{events_read.result()}",
    )
    raise AssertionError("\n\n".join(filter(None, parts)))


async def _bounded(text: Awaitable[str], otherwise: str) -> str:
    """Return a message part, or the reason it is missing; errors must not hide the timeout."""
    try:
        async with asyncio.timeout(EXPLAIN_S):
            return await text
    except TimeoutError:
        return f"{otherwise}: no response within {EXPLAIN_S:g} s"
    except Exception as error:
        return f"{otherwise}: {type(error).__name__}: {error}"


def _describe_last(last: Json | None) -> str:
    if last is None:
        return "The object does not exist."
    excerpt = {"status": last["status"]} if last.get("status") else last
    return f"Last observed:\n{yaml.safe_dump(excerpt, sort_keys=False).rstrip()}"


async def events_of(client: ObjectsClient, namespace: str) -> str:
    """Return the latest events of a namespace, one per line."""
    resource = Resource("", "v1", "Event", "events", namespaced=True)
    return "\n".join(_lines(await client.list_raw(resource, namespace))) or "  none"


def _lines(events: Iterable[Json]) -> list[str]:
    ordered = sorted(events, key=lambda event: int(event["metadata"]["resourceVersion"]))
    return [
        f"  {event.get('type')} {event.get('reason')} {event['involvedObject'].get('kind')}"
        f"/{event['involvedObject'].get('name')}: {event.get('message')}"
        for event in ordered[-EVENTS_SHOWN:]
    ]
