"""Resolves `--runtime auto` on this host. Quick to import, for `up`."""

import os
from typing import Final

from .choice import NO_ENGINE, RuntimeChoice

DETECT_TIMEOUT_S: Final = 1.0
START_TIMEOUT_S: Final = 15.0
"""The engine timeout at node startup: systemd may start Docker only at the first call."""
ENGINE_PATHS: Final = ("/run/docker.sock", "/var/run/docker.sock", "~/.docker")
ENGINE_VARIABLES: Final = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG")
"""Environment variables that select an engine. Without them or an engine path, none is queried."""


async def detect_runtime(timeout_s: float = DETECT_TIMEOUT_S) -> RuntimeChoice:
    """Return the runtime that `auto` would pick for a new cluster of this user; read-only."""
    if not _may_have_engine():
        return RuntimeChoice("process", NO_ENGINE.cause, fix=NO_ENGINE.fix)
    from .docker.detection import examine_engine  # Docker's client takes 100 ms to import

    return await examine_engine(timeout_s)


def _may_have_engine() -> bool:
    is_named = any(os.environ.get(each) for each in ENGINE_VARIABLES)
    return is_named or any(os.path.exists(os.path.expanduser(each)) for each in ENGINE_PATHS)
