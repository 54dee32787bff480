"""Waits for an object with a watch, and explains a timeout."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import aclosing

import yaml

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.transport.tasks import TaskGroup

EVENTS_SHOWN = 20
EXPLAIN_S = 10.0
"""How long the diagnosis and the events of a failed wait may take."""

Predicate = Callable[[Json | None], bool]
"""A predicate on an object, which is None if the object does not exist."""


def predicate_for(until: str) -> Predicate:
    """Return the predicate for a `kubectl wait --for` value; a bare word is a condition."""
    condition = until.removeprefix("condition=")
    if until == "delete":
        return lambda obj: obj is None
    if until == "create":
        return lambda obj: obj is not None
    name, _, status = condition.partition("=")
    return lambda obj: obj is not None and _has_condition(obj, name, status or "True")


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
    parts = (
        f"{resource.kind} {name}{where}: not {described} after {timeout_s:g} s",
        attempts.last_error,
        diagnosis,
        _describe_last(last),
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
