"""The Registry: generated names, and admission of requests that store nothing."""

import asyncio

import orjson
import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource
from pybernetes.schema import scheme
from pybernetes.services.apiserver.writing.admission_chain import Attributes, Chain
from pybernetes.services.apiserver.writing.registry import Options, Registry

from .test_transact import World


async def test_a_generated_name_is_tried_eight_times() -> None:
    class RepeatingIds(SequentialIds):
        def suffix(self, length: int = 5) -> str:
            return suffixes.pop(0)

    suffixes = ["bbbbb", *["bbbbb"] * 7, "ccccc", *["ccccc"] * 8]
    registry = Registry(World().transactor, FakeClock(), RepeatingIds())
    nodes = scheme.load().by_kind("", "v1", "Node")
    assert nodes is not None

    async def create() -> str:
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"generateName": "a-"}}
        written = await registry.create(nodes, "", node, Options())
        return str(orjson.loads(written.raw)["metadata"]["name"])

    assert [await create(), await create()] == ["a-bbbbb", "a-ccccc"]
    with pytest.raises(errors.AlreadyExists) as caught:
        await create()
    assert caught.value.message == (
        'nodes "a-ccccc" already exists, the server was not able to generate a unique name for the '
        "object"
    )
    assert (caught.value.details["retryAfterSeconds"], suffixes) == (1, [])


async def test_a_request_that_stores_nothing_releases_the_quota_lock() -> None:
    class Quota:
        name = "Quota"

        def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
            return True

        async def validate(self, attributes: Attributes) -> None:
            await attributes.charge.begin(lock, lambda _: None)

    lock = asyncio.Lock()
    registry = Registry(World().transactor, FakeClock(), SequentialIds(), Chain((), (Quota(),)))
    bindings = Resource("", "v1", "Binding", "bindings", namespaced=True)
    await registry.admit(Attributes(user=None, verb="create", resource=bindings))
    assert not lock.locked()
