"""Limits all pods together to the node's size (--node-cpu, --node-memory), less reservations."""

from pybernetes.contracts.node_agents import SIZE_NOT_ENFORCED
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..cgroups.pods import PodGroups
from ..core.resources.groups import resources_of
from ..runtime.protocol import ContainerRuntime

SYSTEMD_DRIVER = "the runtime uses the systemd cgroup driver; use cgroupfs, or --runtime process"
ENGINE_ON_V1 = "on cgroup v1 that needs --runtime process"

log = get_logger("size")


async def enforce_size(groups: PodGroups, runtime: ContainerRuntime) -> dict[str, str | None]:
    """Limit the cgroup of all pods; return the Node's annotation about what is not enforced."""
    # Cgroup v1 rejects a container's CPU quota if it exceeds that of all pods. Only the process
    # runtime can omit such a quota, so with other runtimes the node gets none.
    is_process = runtime.name == "process"
    has_quota = is_process or not groups.is_v1
    await in_thread(groups.enforce_allocatable, has_quota=has_quota)
    if is_process and groups.is_v1:
        for uid in await runtime.pods():
            for run in (await runtime.inspect(uid)).running():
                await in_thread(groups.fit_quota, run)
    sized = resources_of(groups.size)
    ignored, reason = groups.unenforced(sized)
    if not runtime.uses_pod_cgroups:
        ignored = sized
        reason = SYSTEMD_DRIVER
    elif "cpu" in sized and not has_quota and not ignored:
        ignored = ["cpu"]
        reason = ENGINE_ON_V1
    if not ignored or runtime.name == "fake":
        return {SIZE_NOT_ENFORCED: None}
    text = f"the node's {' and '.join(ignored)} capacity is not enforced by cgroups: {reason}"
    log.warning("the node's size is not enforced", why=text)
    return {SIZE_NOT_ENFORCED: text}
