"""Has the kernel enforce a traced container's view of files and processes, with Landlock.

The tracer translates each path, but a program can race with it, or go through another process's
entries in /proc. The tracer shares the container's domain, because it lends its descriptors
through /proc.
"""

import os
from collections.abc import Iterator

from pybernetes.linux import landlock
from pybernetes.linux.landlock import Rule

from ...spec import Spec
from ..setup import host_access
from .root import Root


def confine(root: Root, spec: Spec) -> None:
    """Restrict this process to a container's files, if the kernel can. Raises OSError."""
    if not landlock.is_available():
        return
    # Each container has a domain of its own. If it may signal the pod's other containers, only the
    # tracer's check of kill(2) keeps its signals in the pod.
    scopes_signals = not (spec.shares_processes or spec.host_pid)
    landlock.restrict([*_mount_rules(root), *_tracer_rules(spec)], scopes_signals=scopes_signals)


def _mount_rules(root: Root) -> Iterator[Rule]:
    for mount_point, source in root.mounts.items():
        if mount_point not in root.host_mounts:
            is_read_only = root.is_read_only(mount_point) or mount_point == b"/sys"
            access = landlock.READ if is_read_only else landlock.READ_WRITE
            yield Rule(os.fsdecode(source or b"/"), access)


def _tracer_rules(spec: Spec) -> Iterator[Rule]:
    """Yield the rules for the host's programs, and for the directories that the tracer keeps."""
    if not spec.layers:
        yield from host_access.read_rules(spec)
        yield Rule("/", landlock.READ_DIRECTORY)  # the tracer keeps the hidden ones from a listing
    for directory in filter(None, (spec.scratch, spec.ports, spec.diverted_ports)):
        os.makedirs(directory, exist_ok=True)
        yield Rule(os.path.realpath(directory), landlock.READ_WRITE)
