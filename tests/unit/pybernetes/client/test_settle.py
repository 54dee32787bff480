import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field

import pytest

from pybernetes.client.settle import Components, NotSettledError, Round, components
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from tests.support.objects import FakeObjects


@dataclass(eq=False)
class Component:
    """A fake component with a queue; optionally it writes on every progress check."""

    keys: list[str] = field(default_factory=list)
    progress: Progress = field(default_factory=Progress)
    keeps_writing: bool = False
    name: str = "deployment"
    checked: asyncio.Event = field(default_factory=asyncio.Event)

    def left(self) -> Iterator[str]:
        self.checked.set()
        if self.keeps_writing:
            self.progress.wrote()
        yield from self.keys


@asynccontextmanager
async def cluster(fake: FakeObjects, **parts: Component) -> AsyncIterator[Components]:
    async with AsyncExitStack() as stack:
        addresses = {}
        for name, part in parts.items():
            part.progress.add(part)
            rpc = RpcServer("127.0.0.1:0", None)
            serve_progress(part.progress, rpc)
            addresses[name] = f"127.0.0.1:{await rpc.start()}"
            stack.push_async_callback(rpc.drain, 0)
        yield await stack.enter_async_context(components(fake.target, addresses, None))


def test_settle_compares_consecutive_polling_rounds() -> None:
    before = Round({"scheduler": 1, "controller": 5})
    assert before.busy_since(Round()) == dict.fromkeys(before.writes, ("keeps writing",))
    assert Round({"scheduler": 1, "controller": 5}).busy_since(before) == {}
    assert Round({"scheduler": 1, "controller": 6}).busy_since(before) == {
        "controller": ("keeps writing",)
    }
    left = {"controller": ("deployment: default/web",)}
    assert Round({"scheduler": 1, "controller": 6}, left).busy_since(before) == left


async def test_a_cluster_settles_once_every_component_is_idle(fake: FakeObjects) -> None:
    one = Component()
    other = Component(["default/web"])
    async with cluster(fake, one=one, other=other) as components_under_test, asyncio.timeout(10):
        settling = asyncio.ensure_future(components_under_test.settle())
        await other.checked.wait()
        assert not settling.done()
        one.progress.wrote()
        other.keys.clear()
        other.progress.moved()
        await settling


async def test_timeout_names_the_component_with_pending_work(fake: FakeObjects) -> None:
    async with cluster(
        fake, one=Component(), other=Component(["default/web (disk full)"])
    ) as components_under_test:
        with pytest.raises(NotSettledError) as caught:
            await components_under_test.settle(0.2)
    assert str(caught.value) == (
        "the cluster is not settled after 0.2 s\n  other: deployment: default/web (disk full)"
    )


async def test_timeout_names_the_component_that_keeps_writing(fake: FakeObjects) -> None:
    async with cluster(
        fake, one=Component(), other=Component(keeps_writing=True)
    ) as components_under_test:
        with pytest.raises(NotSettledError) as caught:
            await components_under_test.settle(0.2)
    assert caught.value.left == {"other": ("keeps writing",)}


async def test_timeout_names_an_unreachable_component(fake: FakeObjects) -> None:
    async with components(fake.target, {"gone": "127.0.0.1:1"}, None) as components_under_test:
        with pytest.raises(NotSettledError, match="gone: does not respond"):
            await components_under_test.settle(0.1)
