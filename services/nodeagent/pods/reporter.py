"""Writes one pod's status to the API server, only when it has changed."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace

import msgspec

from pybernetes.api.core_v1 import ContainerUser, LinuxContainerUser, Node, Pod, PodStatus
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.linux.pids import read_status
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Forbidden, NotFound

from ..core.pods.container_status import Report
from ..core.pods.mirrors import is_mirror_of, mirror_of
from ..core.pods.observed import ContainerRun
from ..core.pods.plan import Inputs, Plan
from ..core.pods.resize import resize, resize_events
from ..core.pods.status import guard_phase, status, status_patch, terminations
from . import termination
from .actions import PodActions

EFFECTIVE_ID_COLUMN = 1
"""The index of the effective ID in the Uid and Gid lines of /proc/PID/status."""
log = get_logger("pod-reporter")


class Reporter:
    """Writes one pod's status, including termination messages and container users."""

    def __init__(self, actions: PodActions, client: ObjectsClient) -> None:
        self._actions = actions
        self._client = client
        self._messages: dict[str, str] = {}
        """The termination message of each exited container, by container ID."""
        self._users: dict[str, ContainerUser] = {}
        self._ineffective_write: tuple[str, PodStatus] | None = None
        """The resourceVersion and status of the last write, if it changed nothing.

        Older API servers drop some fields, so the same write would be repeated in every sync.
        """

    async def report(self, inputs: Inputs, plan: Plan) -> Pod:
        """Compute the status and write it if it changed; return the updated pod."""
        pod = inputs.pod
        runtime = self._actions.runtime
        runs = [run for history in inputs.observed.runs.values() for run in history]
        self._users = users(pod, runs, self._users)
        # The warning is recorded only once, because the run has an entry in `_messages` from then
        # on.
        for run in runs:
            if run.tracer_limit and run.id not in self._messages:  # it has just exited
                self._actions.event(pod, run.name, "Warning", "TracerLimit", run.tracer_limit)
        self._messages = await termination.read_messages(
            runtime, self._actions.pod_dir(pod), pod, inputs.observed, self._messages
        )
        # Compute the state of an in-place resize; this changes no container.
        resizing = resize(pod, inputs.observed, inputs.shortage, inputs.started_with)
        if inputs.observed.running():
            uid = pod.metadata.uid
            error = self._actions.groups.resize_error(uid) or runtime.pod_limit_error(uid)
            resizing = replace(resizing, error=error)
        desired = status(
            Report(
                inputs,
                plan,
                node_ip=self._actions.config.node_ip,
                resize=resizing,
                messages=self._messages,
                users=self._users,
                devices=self._actions.devices.health(pod),
            )
        )
        for type_, reason, message in resize_events(pod, desired):
            self._actions.event(pod, "", type_, reason, message)
        written = await self.write_status(pod, desired)
        self._actions.prober.counts.record_terminations(terminations(pod.status, written.status))
        return written

    async def write_status(self, pod: Pod, desired: PodStatus) -> Pod:
        """Write a status if it changed; return the pod. Raises Conflict if `pod` is stale.

        Kubernetes: the status manager's `syncPod`.
        """
        patch = status_patch(pod, desired)
        meta = pod.metadata
        if patch is None or self._ineffective_write == (meta.resource_version, desired):
            return pod
        try:
            written = await self._client.patch(
                Pod,
                meta.name,
                guard_phase(pod, patch),  # so that a late patch cannot undo a terminal phase
                meta.namespace,
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
        except NotFound:
            return pod  # deleted; the informer will report it
        has_changed = int(written.metadata.resource_version) > int(meta.resource_version)
        self._ineffective_write = None if has_changed else (meta.resource_version, desired)
        return written if has_changed else pod

    async def delete(self, pod: Pod) -> None:
        """Delete the pod from the API, after it has been removed from the node."""
        meta = pod.metadata
        with suppress(NotFound):
            await self._client.delete(
                Pod, meta.name, meta.namespace, uid=meta.uid, grace_period_s=0
            )


class MirrorReporter(Reporter):
    """Reports a static pod through its mirror pod, which it creates or replaces as needed."""

    async def write_status(self, pod: Pod, desired: PodStatus) -> Pod:
        """Write the mirror pod's status; return the static pod with that status."""
        try:
            await super().write_status(await self._ensure_mirror(pod), desired)
        except ApiError as error:  # the pod runs regardless; the report is retried later
            log.warning("cannot update the mirror pod", pod=pod.metadata.name, why=error.message)
        return msgspec.structs.replace(pod, status=desired)

    async def delete(self, pod: Pod) -> None:
        """Delete the mirror pod, after the static pod has been removed from the node."""
        with suppress(NotFound, Forbidden):
            await super().delete(await self._client.get(Pod, *_name_and_namespace(pod)))

    async def _ensure_mirror(self, pod: Pod) -> Pod:
        """Return a static pod's mirror pod, after creating it or replacing an outdated one.

        Kubernetes: `tryReconcileMirrorPods`.
        """
        try:
            mirror = await self._client.get(Pod, *_name_and_namespace(pod))
        except NotFound, Forbidden:  # the Node authorizer returns Forbidden for a missing pod
            node = await self._client.get(Node, pod.spec.node_name)
            return await self._client.create(Pod, mirror_of(pod, node), pod.metadata.namespace)
        if is_mirror_of(mirror, pod):
            return mirror
        await super().delete(mirror)
        return await self._ensure_mirror(pod)


def _name_and_namespace(pod: Pod) -> tuple[str, str]:
    return pod.metadata.name, pod.metadata.namespace


def users(
    pod: Pod, runs: Iterable[ContainerRun], cached: Mapping[str, ContainerUser]
) -> dict[str, ContainerUser]:
    """Return the user of each run, by container ID.

    It is read from the process only if neither `cached` nor the pod's status has it.
    """
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    reported = {entry.container_id: entry.user for entry in statuses if entry.user is not None}
    reported.update(cached)
    by_run: dict[str, ContainerUser] = {}
    for run in runs:
        user = reported.get(run.id)
        if user is None and run.pid:
            user = _read_user(run.pid)
        if user is not None:
            by_run[run.id] = user
    return by_run


def _read_user(pid: int) -> ContainerUser | None:
    """Return the user and groups of a process; None if it has exited."""
    if not (status := read_status(pid)):
        return None
    columns_by_name = {name: value.split() for name, value in status.items()}
    return ContainerUser(
        linux=LinuxContainerUser(
            uid=int(columns_by_name["Uid"][EFFECTIVE_ID_COLUMN]),
            gid=int(columns_by_name["Gid"][EFFECTIVE_ID_COLUMN]),
            supplemental_groups=tuple(int(gid) for gid in columns_by_name["Groups"]),
        )
    )
