"""`pybernetes up --from`: starts a copy of a saved cluster, and waits for its pods."""

import argparse
import asyncio
import gc
import os
import pickle
import socket
import time
from collections.abc import Collection, Mapping
from contextlib import AsyncExitStack, aclosing, suppress
from pathlib import Path
from typing import Any

from pybernetes.cluster import forks, programs
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations import activity
from pybernetes.operations.backup import locations
from pybernetes.operations.start.up import bring_up

SETTLE_TIMEOUT_S = 5.0
"""How long to wait for Services to route to the Ready pods. A busy cluster may never settle."""
PODS_NAMED_MAX = 10
"""The most pods that a message lists by name."""
DESCRIPTORS_MAX = 253
"""The most file descriptors that Linux passes in one message."""


def start_copy(
    directory: Path, name: str, overrides: Mapping[str, Any], arguments: argparse.Namespace
) -> ClusterSpec:
    """Start a cluster from the archive, and wait for the pods that were Ready when it was saved.

    Returns the new cluster's spec. Raises ClusterError and OSError.
    """
    if not arguments.archive:
        raise ClusterError("--from: Required value")
    activity.doing("verifying and unpacking the archive")
    ready_pods, reserved = _unpack_in_child(
        directory, name, overrides, locations.parse(arguments.archive)
    )
    activity.doing("starting the cluster")
    deadline_s = time.monotonic() + arguments.timeout
    spec = bring_up(
        directory, name, overrides, arguments.timeout, arguments.owner, reserved=reserved
    )
    _wait_for_pods(spec, ready_pods, deadline_s)
    return spec


def _unpack_in_child(
    directory: Path, name: str, overrides: Mapping[str, Any], location: str
) -> tuple[list[tuple[str, str]], list[socket.socket]]:
    """Unpack the archive into the copy's data directory.

    A child process does this, because the services are later forked from this one, and must not
    inherit the archive in memory.

    Returns the pods that were Ready, as namespace and name, and the sockets that reserve the copy's
    networks and ports. The child sends the sockets first, and then the pickled pods or its error.
    """
    parent_end, child_end = socket.socketpair()

    def unpack_and_report() -> int:
        from pybernetes.operations.backup import copying, parts

        parent_end.close()
        parts.end_with_parent(child_end.fileno())
        try:
            pods_or_error: object
            pods_or_error, reservations = copying.create(directory, name, overrides, location)
        except (ClusterError, OSError, KeyboardInterrupt) as error:
            pods_or_error = error
            reservations = []
        with suppress(BrokenPipeError):  # the parent was interrupted
            # Descriptors can only be sent along with data, hence the one dummy byte.
            socket.send_fds(
                child_end, [b"\0"], [reservation.fileno() for reservation in reservations]
            )
            child_end.sendall(pickle.dumps(pods_or_error))
        return 0

    with child_end:
        pid = forks.fork(unpack_and_report)
    try:
        with parent_end, parent_end.makefile("rb") as reader:
            # While the child unpacks, import the cluster's programs. The supervisor is later forked
            # from this process, and so finds them already imported.
            gc.disable()  # as the supervisor does
            for program in programs.MODULES:
                programs.load(program)
            _, descriptors, _, _ = socket.recv_fds(parent_end, 1, DESCRIPTORS_MAX)
            response = reader.read()
    finally:
        code = forks.wait(pid)  # after Ctrl-C, this lets the child remove the data directory
    if code:
        raise ClusterError(f"--from: unpacking the archive ended with {code}")
    pods_or_error = pickle.loads(response)
    if isinstance(pods_or_error, BaseException):
        raise pods_or_error
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    return pods_or_error, [socket.socket(fileno=descriptor) for descriptor in descriptors]


def _wait_for_pods(spec: ClusterSpec, pods: Collection[tuple[str, str]], deadline_s: float) -> None:
    """Wait until these pods are Ready, finished or deleted. Raises ClusterError."""
    waiting = set(pods)
    try:
        if waiting:
            asyncio.run(_watch_until_started(spec, waiting, deadline_s - time.monotonic()))
    except TimeoutError:
        names = _format_pods(waiting)
        raise ClusterError(
            f"the copy runs, but these pods are not Ready again: {names}; see `pybernetes why`"
        ) from None


def _format_pods(pods: Collection[tuple[str, str]]) -> str:
    more = f" and {len(pods) - PODS_NAMED_MAX} more" if len(pods) > PODS_NAMED_MAX else ""
    return ", ".join(sorted(map("/".join, pods))[:PODS_NAMED_MAX]) + more


async def _watch_until_started(
    spec: ClusterSpec, waiting: set[tuple[str, str]], timeout_s: float
) -> None:
    """Remove each pod from `waiting` once it has started; then let the Services catch up."""
    from pybernetes.api.core_v1 import Pod
    from pybernetes.client.connect import connect
    from pybernetes.client.kinds import key_of
    from pybernetes.client.settle import NotSettledError
    from pybernetes.testbed.settling import components_of

    def is_starting(pod: Pod) -> bool:
        is_ready = any(
            condition.type == "Ready" and condition.status == "True"
            for condition in pod.status.conditions
        )
        return not is_ready and pod.status.phase not in ("Succeeded", "Failed")

    async with connect(spec.kubeconfig) as client, AsyncExitStack() as stack:
        async with asyncio.timeout(timeout_s):
            while waiting:
                listed = await client.list(Pod)
                waiting &= {key_of(pod) for pod in listed.items if is_starting(pod)}
                watch = client.watch(Pod, resource_version=listed.resource_version, bookmarks=False)
                async with aclosing(watch) as events:
                    while waiting:
                        activity.doing(f"waiting for the pods {_format_pods(waiting)}")
                        if not (event := await anext(events, None)):
                            break  # the watch has ended, so list the pods again
                        if event.type == "DELETED" or not is_starting(event.object):
                            waiting.discard(key_of(event.object))
        activity.doing("waiting for the Services")
        with suppress(NotSettledError):
            # Wait until the cluster's components, including the Service proxy, have no pending
            # work. Blocked work, such as a pod in back-off, does not count.
            components = await components_of(spec, stack)
            await components.settle(SETTLE_TIMEOUT_S, ignore_blocked=True)
