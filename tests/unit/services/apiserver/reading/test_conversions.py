"""Conversion of custom resources by a webhook."""

import asyncio
from typing import Any

import orjson
import pytest

from pybernetes.component.ids import SequentialIds
from pybernetes.machinery import fields
from pybernetes.machinery.errors import Unavailable, Unexplained
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.custom.catalogue import Catalogue
from pybernetes.services.apiserver.core.custom.definition import Definition
from pybernetes.services.apiserver.core.custom.kind import CustomResource
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.core.watching.watch_cache import Delivery
from pybernetes.services.apiserver.core.writing import versions
from pybernetes.services.apiserver.reading.conversions import (
    Conversions,
    ensure_converted,
)
from pybernetes.services.apiserver.reading.converted_fields import split_selection
from pybernetes.services.apiserver.writing.decision_runner import run_decision

NAMES = {"plural": "things", "singular": "thing", "kind": "Thing", "listKind": "ThingList"}


def version(name: str, field: str) -> Json:
    """Return a CRD version whose size field is named `field`."""
    spec = {"type": "object", "properties": {field: {"type": "integer"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {"name": name, "served": True, "storage": name == "v1", "schema": schema}


class RenamingWebhook:
    """A fake conversion webhook that renames the size field between versions."""

    def __init__(self) -> None:
        self.batch_sizes: list[int] = []
        self.is_down = False

    async def call(self, client_config: Json, body: Json, timeout_s: float) -> Json:
        if self.is_down:
            raise Unavailable("nobody is there")
        request = body["request"]
        self.batch_sizes.append(len(request["objects"]))
        fields = {"a.b/v1": "size", "a.b/v2": "length"}
        converted = []
        for obj in request["objects"]:
            size = obj["spec"][fields[obj["apiVersion"]]]
            desired_version = request["desiredAPIVersion"]
            converted.append(
                {
                    **obj,
                    "apiVersion": desired_version,
                    "spec": {fields[desired_version]: size, "x": 1},
                }
            )
        result = {
            "uid": request["uid"],
            "convertedObjects": converted,
            "result": {"status": "Success"},
        }
        return {**body, "response": result}


def served(webhook: RenamingWebhook, tasks: Any = None) -> CustomResource:
    """Return the custom resource in its non-storage version."""
    conversion = {"clientConfig": {"url": "https://x"}, "conversionReviewVersions": ["v1"]}
    spec = {
        "group": "a.b",
        "scope": "Cluster",
        "names": NAMES,
        "versions": [version("v1", "size"), version("v2", "length")],
        "conversion": {"strategy": "Webhook", "webhook": conversion},
    }
    status = {
        "acceptedNames": NAMES,
        "conditions": [{"type": "Established", "status": "True"}],
    }
    tree = {"metadata": {"name": "things.a.b", "uid": "u"}, "spec": spec, "status": status}
    catalogue = Catalogue()
    catalogue.converter = Conversions(webhook, SequentialIds(), tasks)
    catalogue.put(Definition(orjson.dumps(tree), 1))
    resource_type = catalogue.at("a.b", "v2", "things")
    assert resource_type is not None
    return resource_type


def entry(name: str, size: int = 3) -> Entry:
    """Return a watch cache entry."""
    metadata = {"resourceVersion": "5", "name": name}
    tree = {"kind": "Thing", "apiVersion": "a.b/v1", "metadata": metadata, "spec": {"size": size}}
    return Entry(f"/registry/a.b/things/{name}", "", orjson.dumps(tree), 5, lambda obj: {})


def test_list_is_converted_in_one_batch_and_results_are_cached() -> None:
    webhook = RenamingWebhook()
    things = served(webhook)
    entries = [entry("a"), entry("b")]

    async def run() -> None:
        await ensure_converted(entries, things)
        await ensure_converted([*entries, entry("c")], things)

    asyncio.run(run())
    assert webhook.batch_sizes == [2, 1]
    read = orjson.loads(versions.json_of(entries[0], things))
    assert (read["apiVersion"], read["spec"]) == ("a.b/v2", {"length": 3})  # pruned


def test_write_waits_for_each_conversion_that_it_needs() -> None:
    webhook = RenamingWebhook()
    things = served(webhook)

    def write() -> Json:
        tree = versions.from_storage(entry("a").tree(), things)
        return versions.to_storage({**tree, "spec": {"length": tree["spec"]["length"] + 1}}, things)

    stored = asyncio.run(run_decision(write))
    assert (stored["apiVersion"], stored["spec"]) == ("a.b/v1", {"size": 4})
    assert webhook.batch_sizes == [1, 1]


def test_webhook_failure_is_reported() -> None:
    webhook = RenamingWebhook()
    webhook.is_down = True
    things = served(webhook)
    with pytest.raises(Unexplained) as raised:
        asyncio.run(run_decision(lambda: versions.from_storage(entry("a").tree(), things)))
    message = "conversion webhook for a.b/v1, Kind=Thing failed: nobody is there"
    assert raised.value.message == message


def test_field_selector_applies_to_the_requested_version() -> None:
    things = served(RenamingWebhook())
    selector = fields.parse("spec.length=3")

    def length(obj: Json) -> dict[str, str]:
        return {"spec.length": str(obj["spec"].get("length"))}

    wide, predicate = split_selection(things, Selection(by_fields=selector), length)
    assert wide == Selection()
    assert predicate is not None
    small = entry("a")
    same = entry("a")
    large = entry("a", size=4)
    asyncio.run(ensure_converted([small, same, large], things))

    def event_type(type_: str, now: Entry, before: Entry | None = None) -> str:
        delivery = predicate.filter_event(Delivery(type_, now, before))
        return "" if delivery is None else delivery.type

    assert [event_type(type_, small) for type_ in ("ADDED", "DELETED")] == ["ADDED", "DELETED"]
    assert [event_type(type_, large) for type_ in ("ADDED", "DELETED")] == ["", ""]
    assert event_type("MODIFIED", same, small) == "MODIFIED"
    assert event_type("MODIFIED", small, large) == "ADDED"
    assert event_type("MODIFIED", large, small) == "DELETED"
    assert event_type("MODIFIED", large, large) == ""
