"""Defaults, nulls and ignored fields of custom resources, between a write and the next read."""

from itertools import count
from typing import Any, ClassVar

import msgspec
import pytest

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.resource import Resource
from tests.support.api_session import APPLY, JSON_PATCH, ApiSession, names_of
from tests.support.apiserver_process import ADMIN
from tests.support.custom_resources import ANYTHING, DEFINITIONS, GROUP, define, resource, version
from tests.support.waiting import until

INTEGER = {"type": "integer"}
SPEC = {"type": "object", "properties": {"replicas": INTEGER, "size": {**INTEGER, "default": 3}}}
STATUS = {
    "type": "object",
    "default": {"seen": -1},
    "properties": {"seen": INTEGER, "phase": {"type": "string", "default": "Pending"}},
}
UNSEEN = {"seen": -1, "phase": "Pending"}
SCALE = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
NUMBERS = count()


def version_with(name: str = "v1", **properties: Any) -> dict[str, Any]:
    return version(
        name,
        {"type": "object", "properties": {"spec": SPEC, "status": STATUS, **properties}},
        subresources={"status": {}, "scale": SCALE},
        selectableFields=[{"jsonPath": ".status.phase"}],
    )


class Kind:
    """A new CRD."""

    def __init__(self, api: ApiSession, *versions: Any) -> None:
        self._api = api
        self.name = f"Source{next(NUMBERS)}x"
        self.plural = f"{self.name.lower()}s"
        self.path = define(api.server, self.plural, *versions, kind=self.name)
        self.one = f"{self.path}/one"

    def manifest(self, api_version: str = "v1", **more: Any) -> dict[str, Any]:
        return resource(self.name, "one", api_version) | more

    def redefine(self, *versions: Any) -> None:
        self._api.patch(f"{DEFINITIONS}/{self.plural}.{GROUP}", {"spec": {"versions": versions}})


@pytest.fixture
def kind(api: ApiSession) -> Kind:
    return Kind(api, version_with())


def test_every_read_shows_the_default_status(api: ApiSession, kind: Kind) -> None:
    since = api.get(kind.path)["metadata"]["resourceVersion"]
    sent = kind.manifest(status={"seen": 7})
    assert api.post(f"{kind.path}?dryRun=All", sent)["status"] == UNSEEN
    created = api.post(kind.path, sent)
    assert created["status"] == UNSEEN
    assert api.get(kind.one) == api.get(f"{kind.one}/status") == created
    assert api.get(kind.path)["items"] == [created]
    assert names_of(api.get(f"{kind.path}?fieldSelector=status.phase=Pending")) == ["one"]
    api.delete(kind.one)
    with api.server.watch(f"{kind.path}?watch=1&resourceVersion={since}") as watch:
        events = [(type_, obj["status"]) for _, (type_, obj) in zip(range(2), watch, strict=False)]
    assert events == [("ADDED", UNSEEN), ("DELETED", UNSEEN)]


async def test_grpc_shows_the_default_status(api: ApiSession, kind: Kind) -> None:
    class Source(msgspec.Struct):
        resource: ClassVar[Resource] = Resource(GROUP, "v1", kind.name, kind.plural, True)
        metadata: ObjectMeta
        status: dict[str, Any]

    channel = dial(f"127.0.0.1:{api.server.grpc_port}", api.server.certificates[ADMIN])
    client = ObjectsClient(channel, field_manager="test")
    try:
        created = await client.create(Source, kind.manifest(), "default")
        assert created.status == UNSEEN
        assert await client.get(Source, "one", "default") == created
        assert (await client.list(Source, "default")).items == [created]
    finally:
        await channel.close()


def test_nobody_manages_the_default_status(api: ApiSession, kind: Kind) -> None:
    applied = api.patch(f"{kind.one}?fieldManager=a", kind.manifest(spec={"size": 1}), APPLY)
    assert applied["status"] == UNSEEN
    seen = {"op": "replace", "path": "/status/seen", "value": 1}
    patched = api.patch(f"{kind.one}/status?fieldManager=b", [seen], JSON_PATCH)
    assert patched["status"] == {**UNSEEN, "seen": 1}
    assert patched["metadata"]["generation"] == 1
    assert {it["manager"]: it["fieldsV1"] for it in patched["metadata"]["managedFields"]} == {
        "a": {"f:spec": {"f:size": {}}},
        "b": {"f:status": {"f:seen": {}}},
    }
    assert api.patch(f"{kind.one}/status", {"status": None})["status"] == UNSEEN


def test_first_update_stores_the_default_status(api: ApiSession, kind: Kind) -> None:
    created = api.post(kind.path, kind.manifest())
    stored = api.put(kind.one, created)
    assert stored["metadata"]["resourceVersion"] != created["metadata"]["resourceVersion"]
    assert stored["metadata"]["generation"] == 1
    assert api.put(kind.one, stored) == stored


def test_default_status_is_that_of_the_storage_version(api: ApiSession) -> None:
    second = version_with("v2", status={**STATUS, "default": {"seen": 2}})
    kind = Kind(api, version_with(), second | {"selectableFields": []})
    path = kind.path.replace("/v1/", "/v2/")
    assert api.post(path, kind.manifest("v2"))["status"] == UNSEEN
    api.delete(kind.one)
    api.post(kind.path, kind.manifest())
    assert api.get(f"{path}/one")["status"] == UNSEEN


def test_null_status_is_kept_if_it_is_nullable(api: ApiSession) -> None:
    kind = Kind(api, version_with(status={**STATUS, "nullable": True}))
    created = api.post(kind.path, kind.manifest())
    assert api.put(f"{kind.one}/status", created | {"status": None})["status"] is None


def test_spec_that_scaling_creates_has_its_defaults(api: ApiSession, kind: Kind) -> None:
    api.post(kind.path, {key: it for key, it in kind.manifest().items() if key != "spec"})
    api.patch(f"{kind.one}/scale", {"spec": {"replicas": 2}})
    assert api.get(kind.one)["spec"] == {"replicas": 2, "size": 3}


@pytest.mark.parametrize("finalizers", [[], ["example.com/a"]])
def test_deleted_object_shows_a_later_default(
    api: ApiSession, kind: Kind, finalizers: list[str]
) -> None:
    api.post(kind.path, kind.manifest(metadata={"name": "one", "finalizers": finalizers}))
    kind.redefine(version_with(colour={"type": "string", "default": "blue"}))
    until(lambda: api.get(kind.one).get("colour"), "blue")
    since = api.get(kind.path)["metadata"]["resourceVersion"]
    api.delete(kind.one)
    with api.server.watch(f"{kind.path}?watch=1&resourceVersion={since}") as watch:
        _, deleted = next(iter(watch))
    assert deleted["colour"] == "blue"


def test_selector_matches_a_later_default(api: ApiSession, kind: Kind) -> None:
    api.post(kind.path, kind.manifest())
    assert names_of(api.get(f"{kind.path}?fieldSelector=status.phase=Pending")) == ["one"]
    kind.redefine(version_with(status={**STATUS, "default": {"phase": "New"}}))
    until(lambda: api.get(kind.one)["status"], {"phase": "New"})
    assert names_of(api.get(f"{kind.path}?fieldSelector=status.phase=New")) == ["one"]


def test_applied_null_of_an_untyped_field_is_dropped(api: ApiSession) -> None:
    untyped = {"x-kubernetes-preserve-unknown-fields": True}
    kind = Kind(api, version_with(values=untyped))
    for _ in ("create", "update"):
        applied = api.patch(f"{kind.one}?fieldManager=a", kind.manifest(values=None), APPLY)
        assert "values" not in applied
        assert api.get(kind.one) == applied


def test_applied_null_in_the_metadata_of_a_template_is_invalid(api: ApiSession) -> None:
    metadata = {"type": "object", "properties": {"labels": {"type": "object"}}}
    kind = Kind(
        api, version_with(template={"type": "object", "properties": {"metadata": metadata}})
    )
    manifest = kind.manifest(template={"metadata": {"labels": None}})
    response = api.request("PATCH", f"{kind.one}?fieldManager=a", manifest, content_type=APPLY)
    assert [cause[:2] for cause in response.causes] == [
        ("template.metadata.labels", "FieldValueTypeInvalid")
    ]


def test_applied_null_in_the_metadata_of_an_embedded_resource_is_dropped(api: ApiSession) -> None:
    kind = Kind(api, version_with(template={**ANYTHING, "x-kubernetes-embedded-resource": True}))
    template = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}
    sent = template | {"metadata": {"name": "a", "labels": None, "creationTimestamp": None}}
    applied = api.patch(f"{kind.one}?fieldManager=a", kind.manifest(template=sent), APPLY)
    assert applied["template"] == template


def test_wrong_type_in_an_ignored_status_ends_field_tracking(api: ApiSession, kind: Kind) -> None:
    mistyped = {"status": {"seen": "a"}}
    dry_run = api.post(f"{kind.path}?dryRun=All", kind.manifest(**mistyped))
    assert "managedFields" not in dry_run["metadata"]
    assert "managedFields" in api.post(kind.path, kind.manifest(status={"seen": 1}))["metadata"]
    assert "managedFields" not in api.patch(kind.one, mistyped)["metadata"]


def test_applied_field_is_pruned_after_it_has_raised_the_generation(api: ApiSession) -> None:
    kind = Kind(api, version_with(spec={"type": "object"}))
    api.post(kind.path, kind.manifest())
    applied = api.patch(f"{kind.one}?fieldManager=a", kind.manifest(spec={"a": 1}), APPLY)
    assert (applied["spec"], applied["metadata"]["generation"]) == ({}, 2)


def test_keys_in_managed_fields_are_escaped_for_html(api: ApiSession) -> None:
    names = {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}}
    kind = Kind(api, version_with(names=names))
    applied = api.patch(f"{kind.one}?fieldManager=a", kind.manifest(names=["a&b", "c"]), APPLY)
    (entry,) = applied["metadata"]["managedFields"]
    assert list(entry["fieldsV1"]["f:names"]) == ['v:"a\\u0026b"', 'v:"c"']
