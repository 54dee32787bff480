"""The containers that a cluster has in Docker or in a CRI runtime. Its bridge names the engine."""

import os
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from pybernetes.services.nodeagent.runtime import engine_mark
from pybernetes.services.nodeagent.runtime.engine_mark import Engine

from ..spec import ClusterSpec
from .remain import Remain


def find(bridge: str, *, keeps_containers: bool) -> Iterator[Remain]:
    """Yield one remain for all containers, without asking their engine."""
    if engine := engine_mark.read(bridge):
        removal = partial(_remove_marked, bridge, engine, keeps_containers=keeps_containers)
        description = f"containers in {engine.runtime} at {engine.address}"
        yield Remain(description, removal, needs_later_ones=True)


def remove_stopped(spec: ClusterSpec) -> None:
    """Remove the containers that Docker has kept since `down`, if their cluster is deleted.

    The bridge and its mark went with `down`. So this asks the engine that `--runtime auto` would
    use, if there is one. Raises OSError.
    """
    if os.geteuid() != 0 or os.path.exists(spec.data_dir / "cluster.json"):
        return
    from pybernetes.services.nodeagent.runtime import detect

    if detect.may_have_engine():
        with suppress(ConnectionError):  # most clusters have never used it
            engine = Engine(engine_mark.DOCKER, address="")
            _remove(spec.bridge, engine, detect.DETECT_TIMEOUT_S, keeps_containers=False)


def _remove_marked(bridge: str, engine: Engine, *, keeps_containers: bool) -> None:
    from pybernetes.services.nodeagent.runtime import detect
    from pybernetes.services.nodeagent.runtime.process import network

    try:
        _remove(bridge, engine, detect.START_TIMEOUT_S, keeps_containers=keeps_containers)
    except ConnectionError:
        # An engine that was shut down has ended its containers, and their links with them.
        if network.ports_of(bridge):
            raise


def _remove(bridge: str, engine: Engine, timeout_s: float, *, keeps_containers: bool) -> None:
    import asyncio

    from pybernetes.uninterrupted import in_own_thread

    if engine.runtime == engine_mark.DOCKER:
        from pybernetes.services.nodeagent.runtime.docker import leftovers as docker

        work = docker.remove(bridge, engine.address, timeout_s, keeps_containers=keeps_containers)
    else:
        from pybernetes.services.nodeagent.runtime.cri import leftovers as cri

        work = cri.remove(bridge, engine.address, keeps_containers=keeps_containers)
    in_own_thread(asyncio.run, work)  # the caller's thread may run an event loop
