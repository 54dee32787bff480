"""Resolves `--runtime auto` on this host, and records the choice. Quick to import, for `up`.

The record is in the image store. The nodes of a cluster share that, so they agree with each other
and with `pybernetes load`; and it outlives `down` and reboots, as the loaded images do.
"""

import fcntl
import json
import os
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.component.files import replace_file
from pybernetes.machinery.host_restrictions import Restriction

RECORD: Final = "auto-runtime.json"
DETECT_TIMEOUT_S: Final = 1.0
START_TIMEOUT_S: Final = 15.0
"""For a node that depends on the response: systemd may start Docker only at the first call."""
ENGINE_PATHS: Final = ("/run/docker.sock", "/var/run/docker.sock", "~/.docker")
ENGINE_VARIABLES: Final = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG")
"""Without any of these paths and variables, there is no engine to query."""
OR_PROCESS: Final = "or use `pybernetes up --runtime process`"
NO_ENGINE: Final = Restriction(
    "no Docker engine: DOCKER_HOST is not set and /run/docker.sock does not exist",
    f"start Docker, {OR_PROCESS}",
)


class RuntimeChoice(NamedTuple):
    """The runtime that `auto` picks, and why."""

    runtime: str
    """`docker` or `process`."""
    reason: str
    """A clause without a final period."""
    engine_answered: bool = False
    fix: str = ""
    """How a user who wants Docker can fix `reason`; empty if Docker is used."""


async def detect_runtime(timeout_s: float = DETECT_TIMEOUT_S) -> RuntimeChoice:
    """Return the runtime that `auto` would pick now for a new cluster of this user.

    Changes nothing.
    """
    if not _may_have_engine():
        return RuntimeChoice("process", NO_ENGINE.cause, fix=NO_ENGINE.fix)
    from .docker.detection import examine_engine  # Docker's client takes 100 ms to import

    return await examine_engine(timeout_s)


def recorded_runtime(image_store: Path) -> RuntimeChoice | None:
    """Return the recorded choice of `auto` for the cluster of this `ClusterSpec.image_store`, if
    any.

    An explicit `--runtime` overrides the record, and leaves it unchanged.
    """
    try:
        return RuntimeChoice(*json.loads((image_store / RECORD).read_bytes()))
    except (FileNotFoundError, ValueError):  # a power failure may leave it empty
        return None


def record_runtime(image_store: Path, choice: RuntimeChoice) -> RuntimeChoice:
    """Record a choice unless another node was faster; return the record. Raises OSError."""
    image_store.mkdir(parents=True, exist_ok=True, mode=0o700)
    directory = os.open(image_store, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX)
        if earlier := recorded_runtime(image_store):
            return earlier
        replace_file(image_store / RECORD, json.dumps(choice).encode(), fsync=False)
        return choice
    finally:
        os.close(directory)


def _may_have_engine() -> bool:
    is_named = any(os.environ.get(each) for each in ENGINE_VARIABLES)
    return is_named or any(os.path.exists(os.path.expanduser(each)) for each in ENGINE_PATHS)
