"""Admission of updates: plugins mutate and validate again on every attempt."""

from dataclasses import dataclass, field

import pytest

from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import scheme
from pybernetes.services.apiserver.writing.admission_chain import Attributes, Chain
from pybernetes.services.apiserver.writing.reviewing import Review

LEASES = Resource("coordination.k8s.io", "v1", "Lease", "leases", namespaced=True)


@dataclass
class Counter:
    """A fake plugin that records its calls."""

    verbs: tuple[str, ...]
    name: str = "Counter"
    calls: list[tuple[str, Json | None, Json | None]] = field(default_factory=list)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return verb in self.verbs

    async def admit(self, attributes: Attributes) -> None:
        if attributes.new is not None:
            attributes.new["attempts"] = len(self.calls) + 1

    async def validate(self, attributes: Attributes) -> None:
        self.calls.append((attributes.verb, attributes.old, attributes.new))

    def cache_key(self, attributes: Attributes) -> None:
        """Mark this plugin's result as not cacheable."""


def review(plugin: Counter, verb: str = "update") -> Review:
    attributes = Attributes(user=None, verb=verb, resource=LEASES, namespace="n", name="a")
    resource_type = scheme.load().by_kind(LEASES.group, LEASES.version, LEASES.kind)
    assert resource_type is not None
    return Review(Chain((plugin,), (plugin,)), attributes, resource_type)


async def test_each_attempt_is_mutated_and_validated() -> None:
    plugin = Counter(("update",))
    admission = review(plugin)
    mutate = admission.mutation(lambda _: {"spec": {}})
    validate = admission.validation
    assert mutate is not None
    assert validate is not None
    for attempt in (1, 2):
        old: Json = {"attempt": attempt}
        await mutate(old)
        new = admission.take_desired(old, lambda _: {"never": True})
        assert new == {"metadata": {"namespace": "n"}, "spec": {}, "attempts": attempt}
        admission.record(old, new)
        await validate()
    assert [call[1] for call in plugin.calls] == [{"attempt": 1}, {"attempt": 2}]


async def test_update_that_creates_an_object_is_admitted_as_a_create() -> None:
    plugin = Counter(("create",))
    admission = review(plugin)
    mutate = admission.mutation(lambda _: {})
    validate = admission.validation
    assert mutate is not None
    assert validate is not None
    await mutate(None)
    admission.record(None, admission.take_desired(None, lambda _: {}))
    await validate()
    assert plugin.calls == [("create", None, {"metadata": {"namespace": "n"}, "attempts": 1})]


async def test_delete_is_validated_with_the_old_object() -> None:
    plugin = Counter(("delete",))
    admission = review(plugin, "delete")
    validate = admission.validation
    assert validate is not None
    admission.record({"old": True}, None)
    await validate()
    assert plugin.calls == [("delete", {"old": True}, None)]


def test_unhandled_request_skips_admission() -> None:
    admission = review(Counter(()))
    assert admission.mutation(lambda _: {}) is None
    assert admission.validation is None


async def test_object_of_another_namespace_is_refused_before_it_is_mutated() -> None:
    new = {"metadata": {"namespace": "other"}}
    mutate = review(Counter(("update",))).mutation(lambda _: new)
    assert mutate is not None
    with pytest.raises(BadRequest, match="does not match the namespace sent on the request"):
        await mutate({})
    assert "attempts" not in new
