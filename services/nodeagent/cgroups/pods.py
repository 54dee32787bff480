"""The cgroups of one node's pods, under a root cgroup that belongs to that node alone.

    ROOT/kubepods[/burstable|/besteffort]/podUID/CONTAINER

`kubepods` limits all pods together to the node's *size* (--node-cpu and --node-memory) minus its
reservations. Container cgroups are created here only for the process runtime.

There is no state file: the name of each cgroup identifies its pod.
"""

import asyncio
import errno
import os
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from dataclasses import replace
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.component.metrics import DEFAULT_BUCKETS_S, Timings
from pybernetes.contracts import node_size
from pybernetes.engine.host.privileges import is_host_root
from pybernetes.linux import mounting
from pybernetes.linux.machine import meminfo
from pybernetes.logs import get_logger
from pybernetes.machinery import host_restrictions
from pybernetes.rules.pod_resources import CPU, MEMORY
from pybernetes.tasks import until_tick_s
from pybernetes.uninterrupted import in_thread

from ..config import Config
from ..core.node.report import memory_of
from ..core.node.settings import Settings
from ..core.pods.admission import is_terminal
from ..core.pods.observed import ContainerRun, Limits
from ..core.resources.allocatable import reserved
from ..core.resources.files import TOTALS, Usage
from ..core.resources.groups import (
    BEST_EFFORT,
    BURSTABLE,
    MILLI,
    PODS,
    Values,
    class_values,
    container_values,
    pod_path,
    pod_values,
    quota_of,
    shares_of,
)
from ..core.resources.psi import Stalls
from . import delegation, leftovers, names
from .hierarchy import V1, V2, Hierarchy, Mount, Unavailable
from .hierarchy import find as find_hierarchy

KIB: Final = 1024
SYNC_INTERVAL_S: Final = 2.0
QOS_PARENTS: Final = (PODS, f"{PODS}/{BURSTABLE}", f"{PODS}/{BEST_EFFORT}")
"""The parent cgroup of each QoS class. Guaranteed pods are directly in PODS (`kubepods`)."""
POD_BELOW_USAGE: Final = (
    "cannot decrease memory limits: the pod's limit would be below current usage"
)
_POD_PREFIX: Final = "pod"
_MICROS_PER_S: Final = 1_000_000
_DEFAULT_SETTINGS: Final = Settings()
_WHOLE_MACHINE: Final = Limits()

log = get_logger("cgroups")


class PodGroups:
    """Manages pod cgroups, or says why there are none.

    `hierarchy` reads and writes the cgroup file system, v1 or v2. It is None if none was found, or
    with the fake runtime. If it exists but the node's root cgroup could not be set up,
    `disabled_reason` is set, and usage can still be read.
    """

    def __init__(
        self,
        hierarchy: Hierarchy | None = None,
        root: str = "",
        settings: Settings = _DEFAULT_SETTINGS,
        disabled_reason: str = "",
        lock_fd: int | None = None,
        size: Limits = _WHOLE_MACHINE,
    ) -> None:
        """`lock_fd` holds the lock that stops other agents from removing the root cgroup."""
        self._hierarchy = hierarchy
        self._lock_fd = lock_fd
        self._root = root
        self._period_us = round(settings.cpu_quota_period * _MICROS_PER_S)
        self._pids_limit = max(0, settings.pod_pids_limit)
        self._written_by_qos_class: dict[str, Values] = {}
        self._synced_generations: dict[str, int] = {}
        """By UID, the generation of each pod when the QoS classes' CPU shares were last set."""
        self._written_by_pod: dict[str, Values] = {}
        """By UID, the settings last written to each pod's cgroup; absent if `follow` failed."""
        self._settings = settings
        self._pending_limits: list[Values] = []
        """Limits of all pods together that the kernel has not accepted yet."""
        self._quota_max_us = 0
        """Under cgroup v1, the CPU quota of all pods together, which none may exceed."""
        self.is_v1 = isinstance(hierarchy, V1) and not disabled_reason
        self.size = size
        """The node's --node-cpu and --node-memory; zero means the whole machine."""
        self.capacity_bytes = size.memory_bytes or memory_of(meminfo()).total_kib * KIB
        self.memory_bytes = self.capacity_bytes - int(reserved("memory", settings))
        """Memory available to all pods together."""
        self.timings = Timings(DEFAULT_BUCKETS_S)
        """Durations of operations on the cgroups of pods and QoS classes."""
        self.disabled_reason = disabled_reason
        """Why limits are not enforced; empty if they are."""

    def limits_memory(self, pod_group: str) -> bool:
        """Return whether cgroups limit the memory of a pod's containers.

        `pod_group` is the path of the pod's cgroup as `make` returned it, or "" if it has none.
        """
        missing, _ = self.unenforced([MEMORY])
        return bool(pod_group) and not missing

    def not_enforced(self, limits: Limits) -> str:
        """Return a message if a container has a CPU limit that this node cannot enforce, or ""."""
        missing, reason = self.unenforced([CPU] if limits.cpu_milli else [])
        return f"cpu limits are not enforced: {reason}" if missing and reason else ""

    def unenforced(self, resources: list[str]) -> tuple[list[str], str]:
        """Return which of `resources` this node's cgroups cannot limit, and why."""
        if not resources or self._hierarchy is None or self.disabled_reason:
            return resources, self.disabled_reason
        missing = sorted(self._hierarchy.missing_controllers().intersection(resources))
        if delegation.own_scope():  # a rootless node has only the controllers that systemd grants
            return missing, str(host_restrictions.NOT_DELEGATED)
        return missing, str(host_restrictions.NO_CONTROLLERS)

    def enforce_allocatable(self, *, has_quota: bool) -> None:
        """Keep pods within the node's size, and out of the reserved resources.

        Unless `has_quota` is set, CPU is only weighted and not capped.

        Kubernetes: `enforceNodeAllocatableCgroups`.
        """
        capacity_milli = self.size.cpu_milli or (os.cpu_count() or 1) * MILLI
        allocatable_milli = max(1, capacity_milli - int(reserved("cpu", self._settings) * MILLI))
        quota_us = (
            quota_of(allocatable_milli, self._period_us) if self.size.cpu_milli and has_quota else 0
        )
        self._quota_max_us = quota_us if self.is_v1 else 0
        is_limited = self.size.memory_bytes or self.memory_bytes < self.capacity_bytes
        self._pending_limits = [
            Values(
                shares=shares_of(allocatable_milli), quota_us=quota_us, period_us=self._period_us
            ),
            Values(memory_bytes=max(0, self.memory_bytes) if is_limited else 0),
        ]
        self._apply_pending_limits()
        if self._pending_limits:
            log.warning("cannot enforce the node's allocatable resources yet")

    def _apply_pending_limits(self) -> None:
        rejected = []
        for values in self._pending_limits:
            if not self._try_limit_all_pods(values):
                rejected.append(values)
        self._pending_limits = rejected

    def _try_limit_all_pods(self, values: Values) -> bool:
        """Limit the cgroup of all pods; return False if that must be tried again."""
        if self._hierarchy is None or self.disabled_reason:
            return True
        usage = self.usage_of_all() if values.memory_bytes else None
        if usage and (values.memory_bytes or 0) <= usage.working_set_bytes:
            # Under cgroup v2, a limit below the usage would kill an arbitrary container. Wait for
            # eviction, which chooses better.
            return False
        try:
            self._hierarchy.make(f"{self._root}/{PODS}", values)
        except OSError as error:  # cgroup v1: a pod still has a larger quota
            log.debug("cannot limit the cgroup of all pods", why=str(error))
            return False
        return True

    def _without_excess_quota(self, values: Values) -> Values:
        """Drop a CPU quota that cgroup v1 would reject; the node's smaller one applies."""
        is_too_large = 0 < self._quota_max_us < (values.quota_us or 0)
        return replace(values, quota_us=0) if is_too_large else values

    def fit_quota(self, run: ContainerRun) -> None:
        """Set the CPU quota of a running container again, since the node's size may have changed.

        Under cgroup v1, the quota is dropped if it exceeds the node's, and is restored otherwise.
        """
        group = self._group_of(run)
        if self._hierarchy is not None and group and run.limits and run.limits.cpu_milli:
            quota_us = quota_of(run.limits.cpu_milli, self._period_us)
            values = self._without_excess_quota(
                Values(quota_us=quota_us, period_us=self._period_us)
            )
            try:
                self._hierarchy.change(group, values)
            except OSError as error:
                log.warning("cannot set a container's CPU quota", cgroup=group, why=str(error))

    def make(self, pod: Pod) -> str:
        """Create or update a pod's cgroup; return its path, or "" without cgroups."""
        if self._hierarchy is None or self.disabled_reason:
            return ""
        group = f"{self._root}/{pod_path(pod)}"
        values = self._desired_values(pod)
        with self.timings.timed("create"):
            self._hierarchy.make(group, values)
        self._written_by_pod[pod.metadata.uid] = values
        return group

    def _desired_values(self, pod: Pod) -> Values:
        return self._without_excess_quota(pod_values(pod, self._pids_limit, self._period_us))

    def is_outdated(self, pod: Pod) -> bool:
        """Return whether a pod's cgroup lags behind its spec, so that `follow` must update it."""
        if self._hierarchy is None or self.disabled_reason:
            return False
        return self._written_by_pod.get(pod.metadata.uid) != self._desired_values(pod)

    def resize_error(self, uid: str) -> str:
        """Return why a pod's memory limit could not be lowered, or "" if nothing was refused.

        `follow` records such a refusal by storing None as the pod's `memory_bytes`.
        """
        values = self._written_by_pod.get(uid)
        return POD_BELOW_USAGE if values and values.memory_bytes is None else ""

    def follow(self, pod: Pod) -> None:
        """Update a pod's cgroup, if it has one, as far as its containers' limits allow.

        Container limits may not exceed the pod's, so the pod's grow first and shrink last.
        """
        if self._hierarchy is None or self.disabled_reason:
            return
        self._written_by_pod.pop(pod.metadata.uid, None)
        values = self._desired_values(pod)
        usage = self.usage_of_pod(pod) if values.memory_bytes else None
        limit = values.memory_bytes or 0
        if usage and limit <= usage.working_set_bytes:
            is_decrease = not usage.memory_limit_bytes or limit < usage.memory_limit_bytes
            if is_decrease:
                values = replace(values, memory_bytes=None)  # cgroup v2 would kill the containers
        try:
            with self.timings.timed("update"):
                self._hierarchy.change(f"{self._root}/{pod_path(pod)}", values)
            self._written_by_pod[pod.metadata.uid] = values
        except FileNotFoundError:
            return
        except OSError as error:
            if error.errno == errno.ENODEV:  # the cgroup is being removed
                return
            if error.errno not in (errno.EINVAL, errno.EBUSY):
                raise
            log.debug(
                "cannot lower the pod's cgroup limits below its containers'",
                pod=pod.metadata.name,
                why=str(error),
            )

    def remove(self, uid: str) -> None:
        """Remove a pod's cgroup from any QoS class, killing its remaining processes."""
        self._written_by_pod.pop(uid, None)
        if self._hierarchy is not None and not self.disabled_reason:
            for parent in QOS_PARENTS:
                group = f"{self._root}/{parent}/{_POD_PREFIX}{uid}"
                exists = self._hierarchy.directory(group).exists()
                with self.timings.timed("destroy") if exists else nullcontext():
                    self._hierarchy.remove(group)

    def remove_all(self) -> None:
        """Remove all cgroups of this node and release the lock."""
        if self._hierarchy is not None and not self.disabled_reason:
            self._hierarchy.remove(self._root)
        self._unlock()

    def release(self) -> None:
        """Release the lock; remove the cgroups unless there are pods, which keep running."""
        if self.uids():
            self._unlock()
        else:
            self.remove_all()

    def _unlock(self) -> None:
        if self._lock_fd is not None:
            os.close(self._lock_fd)
            self._lock_fd = None

    def uids(self) -> set[str]:
        """Return the UIDs of all pods that have a cgroup."""
        if self._hierarchy is None:
            return set()
        names: set[str] = set()
        for parent in QOS_PARENTS:
            names |= self._hierarchy.children(f"{self._root}/{parent}")
        return {name.removeprefix(_POD_PREFIX) for name in names if name.startswith(_POD_PREFIX)}

    async def run(self, pods: Callable[[], Iterable[Pod]]) -> None:
        """Keep the cgroups of the QoS classes and of all pods up to date until cancelled."""
        if self._hierarchy is None or self.disabled_reason:
            return
        while True:
            active = [pod for pod in pods() if not is_terminal(pod)]
            generations = {pod.metadata.uid: pod.metadata.generation for pod in active}
            if generations != self._synced_generations:
                await in_thread(self._update_qos_shares, active)
                self._synced_generations = generations
            if self._pending_limits:
                await in_thread(self._apply_pending_limits)
            await asyncio.sleep(until_tick_s(SYNC_INTERVAL_S))

    def _update_qos_shares(self, pods: Iterable[Pod]) -> None:
        """Update the CPU shares of the QoS class cgroups for the current pods."""
        if self._hierarchy is None:
            return
        for name, values in class_values(pods).items():
            if self._written_by_qos_class.get(name) != values:
                with self.timings.timed("update"):
                    self._hierarchy.make(f"{self._root}/{name}", values)
                self._written_by_qos_class[name] = values

    def add_container(
        self, pod_group: str, container: str, limits: Limits
    ) -> tuple[list[str], str]:
        """Create the cgroup of a container that is about to start, replacing its previous one.

        Return its `cgroup.procs` files, and the file that counts its OOM kills.
        """
        if self._hierarchy is None or not pod_group:
            return [], ""
        group = f"{pod_group}/{container}"
        self._hierarchy.remove(group)
        self._hierarchy.make(
            group, self._without_excess_quota(container_values(limits, self._period_us))
        )
        return self._hierarchy.procs_files(group), self._hierarchy.oom_kill_file(group)

    def resize(self, pod_group: str, container: str, limits: Limits) -> None:
        """Update the limits of a running container."""
        if self._hierarchy is not None:
            values = self._without_excess_quota(container_values(limits, self._period_us))
            self._hierarchy.change(f"{pod_group}/{container}", values)

    def usage(self, run: ContainerRun) -> Usage | None:
        """Return a running container's resource usage, or None if unavailable."""
        group = self._group_of(run)
        return self._hierarchy.usage(group) if self._hierarchy and group else None

    def stalls(self, pod: Pod) -> Stalls:
        """Return a pod's pressure stall information (PSI)."""
        return self._hierarchy.stalls(f"{self._root}/{pod_path(pod)}") if self._hierarchy else {}

    def _group_of(self, run: ContainerRun) -> str:
        """Return the container's dedicated cgroup; empty if it has none."""
        if self._hierarchy is None or not run.pid:
            return ""
        group = self._hierarchy.of(run.pid)
        _, _, container_id = run.id.partition("://")  # Docker and CRI name a cgroup after it
        is_dedicated = group.startswith(f"{self._root}/") or container_id in group
        return group if is_dedicated else ""

    def usage_of_pod(self, pod: Pod) -> Usage | None:
        """Return a pod's total resource usage, or None if unavailable."""
        if self._hierarchy is None:
            return None
        return self._hierarchy.usage(f"{self._root}/{pod_path(pod)}")

    def usage_of_all(self) -> Usage | None:
        """Return the CPU time and the memory of all pods together, or None if unavailable."""
        return self._hierarchy.usage(f"{self._root}/{PODS}", TOTALS) if self._hierarchy else None


def open_groups(config: Config, settings: Settings) -> PodGroups:
    """Set up this node's cgroups. If they are unavailable, `disabled_reason` says why."""
    root = settings.cgroup_root.rstrip("/") or names.root_of(config.node_name, config.data_dir)
    hierarchy = None
    disabled_reason = ""
    lock_fd = None
    size = Limits(
        cpu_milli=node_size.cpu_milli(config.node_cpu),
        memory_bytes=node_size.memory_kib(config.node_memory) * KIB,
    )
    if config.runtime == "fake":
        return PodGroups(size=size)
    try:
        hierarchy = (
            _delegated_hierarchy() if config.is_rootless else find_hierarchy(mounting.below("/"))
        )
        lock_fd = leftovers.create_locked_root(hierarchy, root)
        leftovers.remove_stale_roots(hierarchy)
    except (Unavailable, OSError) as error:
        is_read_only = isinstance(error, OSError) and error.errno == errno.EROFS
        disabled_reason = str(host_restrictions.CGROUPS_READ_ONLY if is_read_only else error)
    return PodGroups(
        hierarchy=hierarchy,
        root=root,
        settings=settings,
        disabled_reason=disabled_reason,
        lock_fd=lock_fd,
        size=size,
    )


def _delegated_hierarchy() -> Hierarchy:
    """Return the cgroups that systemd has delegated to a rootless cluster. Raises Unavailable."""
    if scope := delegation.own_scope():
        return V2(Mount(delegation.MOUNT / scope.lstrip("/"), scope))
    restriction = delegation.restriction(is_privileged=is_host_root())
    raise Unavailable(restriction or host_restrictions.NO_SCOPE)
