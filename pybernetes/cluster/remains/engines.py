"""The containers that a cluster has in Docker or in a CRI runtime. Its bridge names the engine."""

from collections.abc import Iterator
from functools import partial

from pybernetes.services.nodeagent.runtime import engine_mark
from pybernetes.services.nodeagent.runtime.engine_mark import Engine

from .remain import Remain


def find(bridge: str, *, keeps_containers: bool) -> Iterator[Remain]:
    """Yield one remain for all containers, without asking their engine."""
    if engine := engine_mark.read(bridge):
        removal = partial(_remove, bridge, engine, keeps_containers=keeps_containers)
        description = f"containers in {engine.runtime} at {engine.address}"
        yield Remain(description, removal, needs_later_ones=True)


def _remove(bridge: str, engine: Engine, *, keeps_containers: bool) -> None:
    import asyncio

    from pybernetes.services.nodeagent.runtime.process import network
    from pybernetes.uninterrupted import in_own_thread

    if engine.runtime == engine_mark.DOCKER:
        from pybernetes.services.nodeagent.runtime.docker.leftovers import remove
    else:
        from pybernetes.services.nodeagent.runtime.cri.leftovers import remove

    removal = remove(bridge, engine.address, keeps_containers=keeps_containers)
    try:
        in_own_thread(asyncio.run, removal)  # the caller's thread may run an event loop
    except ConnectionError:
        # An engine that was shut down has ended its containers, and their links with them.
        if network.ports_of(bridge):
            raise
