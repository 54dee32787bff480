"""The admission chain calls only the plugins that handle a request, in order."""

from dataclasses import dataclass, field

import pytest

from pybernetes.machinery.errors import Forbidden
from pybernetes.machinery.resource import Resource
from pybernetes.services.apiserver.writing.admission_chain import Attributes, Chain

PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
NODES = Resource("", "v1", "Node", "nodes", namespaced=False)


@dataclass
class Labels:
    """A plugin that labels new pods."""

    name: str
    validated: list[str] = field(default_factory=list)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.plural, subresource) == ("create", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        assert attributes.new is not None
        attributes.new.setdefault("labels", []).append(self.name)

    async def validate(self, attributes: Attributes) -> None:
        self.validated.append(attributes.shown_name)
        if attributes.name == "bad":
            raise Forbidden("bad")

    def cache_key(self, attributes: Attributes) -> str | None:
        return self.name if attributes.name != "special" else None


def creation(name: str, **metadata: str) -> Attributes:
    new = {"metadata": {"name": name, **metadata}}
    return Attributes(user=None, verb="create", resource=PODS, name=name, new=new)


async def test_plugins_run_in_order_and_stop_at_the_first_rejection() -> None:
    first = Labels("a")
    second = Labels("b")
    stages = Chain((first, second), (first, second)).of("create", PODS)
    attributes = creation("bad")
    await stages.admit(attributes)
    assert attributes.new is not None
    assert attributes.new["labels"] == ["a", "b"]
    with pytest.raises(Forbidden):
        await stages.validate(attributes)
    assert (first.validated, second.validated) == (["bad"], [])


async def test_generate_name_prefix_is_shown_as_the_name() -> None:
    plugin = Labels("a")
    await Chain((), (plugin,)).of("create", PODS).validate(creation("", generateName="web-"))
    assert plugin.validated == ["web-"]


@pytest.mark.parametrize(
    ("verb", "resource", "subresource"),
    [("update", PODS, ""), ("create", NODES, ""), ("create", PODS, "eviction")],
)
def test_unhandled_requests_have_no_plugins(
    verb: str, resource: Resource, subresource: str
) -> None:
    assert not Chain((Labels("a"),)).of(verb, resource, subresource)


def test_a_plugin_can_be_disabled() -> None:
    assert not Chain((Labels("a"),), (Labels("a"),), frozenset("b")).of("create", PODS)


def test_admission_cache_key_combines_all_plugins() -> None:
    stages = Chain((Labels("a"),), (Labels("b"),)).of("create", PODS)
    assert stages.cache_key(creation("usual")) == ("a", "b")
    assert stages.cache_key(creation("special")) is None
