"""Records the container runtime that `--runtime auto` selected.

The record is a file in the image store, a directory that the nodes of a cluster share. So all nodes
and `pybernetes load` use the same runtime. Like the loaded images, the record survives `pybernetes
down` and reboots.

This module must stay fast to import, because `pybernetes up` uses it.
"""

import fcntl
import json
import os
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.linux.files import replace_file
from pybernetes.machinery.host_restrictions import Restriction

RECORD: Final = "auto-runtime.json"
OR_PROCESS: Final = "or use `pybernetes up --runtime process`"
"""The end of a hint that tells the user how to get Docker working."""
NO_ENGINE: Final = Restriction(
    "no Docker engine: DOCKER_HOST is not set and /run/docker.sock does not exist",
    f"start Docker, {OR_PROCESS}",
)
"""The cause and the fix that the user is shown if the host has no Docker engine."""


class RuntimeChoice(NamedTuple):
    """The runtime that `auto` picks, and why."""

    runtime: str
    """`docker` or `process`."""
    reason: str
    """The reason for the choice, as a clause without a final period."""
    engine_answered: bool = False
    """Whether a Docker engine responded when the choice was made."""
    fix: str = ""
    """How a user who wants Docker can fix `reason`; empty if Docker is used."""


def recorded_runtime(image_store: Path) -> RuntimeChoice | None:
    """Return the choice that is recorded in a cluster's image store, or None.

    An explicit `--runtime` overrides the record, and leaves it unchanged.
    """
    try:
        return RuntimeChoice(*json.loads((image_store / RECORD).read_bytes()))
    except FileNotFoundError, ValueError:  # a power failure may leave it empty
        return None


def record_runtime(image_store: Path, choice: RuntimeChoice) -> RuntimeChoice:
    """Record a choice unless another node already has; return the recorded one. Raises OSError."""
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
