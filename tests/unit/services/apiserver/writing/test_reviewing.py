"""Admission of updates: plugins mutate and validate again on every attempt."""

from dataclasses import dataclass, field

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import scheme
from pybernetes.services.apiserver.admission.chain import Attributes, Chain
from pybernetes.services.apiserver.writing.reviewing import Review

LEASES = Resource("coordination.k8s.io", "v1", "Lease", "leases", namespaced=True)


@dataclass
class Counter:
    """A fake plugin that records its calls."""

    verbs: tuple[str, ...]
    name: str = "Counter"
    seen: list[tuple[str, Json | None, Json | None]] = field(default_factory=list)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return verb in self.verbs

    async def admit(self, attributes: Attributes) -> None:
        if attributes.new is not None:
            attributes.new["asked"] = len(self.seen) + 1

    async def validate(self, attributes: Attributes) -> None:
        self.seen.append((attributes.verb, attributes.old, attributes.new))

    def basis(self, attributes: Attributes) -> None:
        """Never cacheable."""


def review(plugin: Counter, verb: str = "update") -> Review:
    asked = Attributes(user=None, verb=verb, resource=LEASES, name="a")
    served = scheme.load().by_kind(LEASES.group, LEASES.version, LEASES.kind)
    assert served is not None
    return Review(Chain((plugin,), (plugin,)), asked, served)


async def test_what_the_plugins_complete_is_decided_on_and_judged() -> None:
    plugin = Counter(("update",))
    asked = review(plugin)
    complete, judge = asked.mutation(lambda _: {"spec": {}}), asked.validation
    assert complete is not None
    assert judge is not None
    for attempt in (1, 2):
        old: Json = {"attempt": attempt}
        await complete(old)
        new = asked.wanted(old, lambda _: {"never": True})
        assert new == {"spec": {}, "asked": attempt}
        asked.record(old, new)
        await judge()
    assert [seen[1] for seen in plugin.seen] == [{"attempt": 1}, {"attempt": 2}]


async def test_an_update_that_makes_an_object_is_a_creation() -> None:
    plugin = Counter(("create",))
    asked = review(plugin)
    complete, judge = asked.mutation(lambda _: {}), asked.validation
    assert complete is not None
    assert judge is not None
    await complete(None)
    asked.record(None, asked.wanted(None, lambda _: {}))
    await judge()
    assert plugin.seen == [("create", None, {"asked": 1})]


async def test_whoever_completes_objects_may_refuse_their_end() -> None:
    plugin = Counter(("delete",))
    asked = review(plugin, "delete")
    judge = asked.validation
    assert judge is not None
    asked.record({"old": True}, None)
    await judge()
    assert plugin.seen == [("delete", {"old": True}, None)]


def test_a_change_that_concerns_nobody_is_not_looked_at() -> None:
    asked = review(Counter(()))
    assert asked.mutation(lambda _: {}) is None
    assert asked.validation is None
