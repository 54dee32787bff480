"""Resolves `--runtime auto`: Docker if this host has a usable engine, else the process runtime.

An "engine" is a daemon that serves Docker's API. `pybernetes up` imports this module, so slow
imports are deferred.
"""

import os
from pathlib import Path
from typing import Final

from pybernetes.engine.host.privileges import is_root
from pybernetes.uninterrupted import in_thread

from .choice import NO_ENGINE, RuntimeChoice, record_runtime, recorded_runtime

DETECT_TIMEOUT_S: Final = 1.0
START_TIMEOUT_S: Final = 15.0
"""The engine timeout at node startup: systemd may start Docker only at the first call."""
ENGINE_PATHS: Final = ("/run/docker.sock", "/var/run/docker.sock", "~/.docker")
ENGINE_VARIABLES: Final = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG")
"""Environment variables that tell Docker's client which engine to use."""


async def auto_choice(image_store: Path) -> RuntimeChoice:
    """Resolve `auto` for a node.

    The first choice is recorded in the image store, and then applies to all nodes that share it:
    another runtime would see neither the loaded images nor the node's containers.
    """
    if (choice := recorded_runtime(image_store)) is None:
        timeout_s = START_TIMEOUT_S if is_root() else DETECT_TIMEOUT_S
        choice = await detect_runtime(timeout_s)
        try:
            choice = await in_thread(record_runtime, image_store, choice)
        except OSError as error:  # a node must start on a full disk, to evict pods
            from pybernetes.logs import get_logger  # it takes 90 ms to import

            get_logger("runtime").warning("cannot save the chosen runtime", why=str(error))
    return choice


async def detect_runtime(timeout_s: float = DETECT_TIMEOUT_S) -> RuntimeChoice:
    """Return the runtime that `auto` would pick for a new cluster of this user; read-only."""
    if not may_have_engine():
        return RuntimeChoice("process", NO_ENGINE.cause, fix=NO_ENGINE.fix)
    from .docker.detection import examine_engine  # Docker's client takes 100 ms to import

    return await examine_engine(timeout_s)


def may_have_engine() -> bool:
    """Return whether the environment or a file suggests an engine, so that a query is
    worthwhile.
    """
    is_named = any(os.environ.get(name) for name in ENGINE_VARIABLES)
    return is_named or any(os.path.exists(os.path.expanduser(path)) for path in ENGINE_PATHS)
