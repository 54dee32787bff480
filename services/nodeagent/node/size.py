"""Limits all pods together to the node's size (--node-cpu, --node-memory), less reservations."""

from pybernetes.contracts.node_agents import SIZE_NOT_ENFORCED
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..cgroups.pods import PodGroups
from ..core.resources.groups import resources_of
from ..runtime.protocol import ContainerRuntime

# Reasons why a node's size cannot be enforced, for the Node's annotation.
SYSTEMD_DRIVER = "the runtime uses the systemd cgroup driver; use cgroupfs, or --runtime process"
ENGINE_ON_V1 = "on cgroup v1 that needs --runtime process"

log = get_logger("size")


async def enforce_size(groups: PodGroups, runtime: ContainerRuntime) -> dict[str, str | None]:
    """Limit the cgroup that contains all pods.

    Returns a patch for the Node's annotations: a text that says what cannot be enforced, or None to
    remove that annotation.
    """
    # Cgroup v1 rejects a container's CPU quota if it exceeds that of all pods. Only the process
    # runtime can omit such a quota, so with other runtimes the node gets none.
    is_process = runtime.name == "process"
    has_quota = is_process or not groups.is_v1
    await in_thread(groups.enforce_allocatable, has_quota=has_quota)
    if is_process and groups.is_v1:
        # Running containers may predate this size, so drop or restore their own CPU quotas.
        for uid in await runtime.pods():
            for run in (await runtime.inspect(uid)).running():
                await in_thread(groups.fit_quota, run)
    limited_resources = resources_of(groups.size)
    unenforced, reason = groups.unenforced(limited_resources)
    if not runtime.uses_pod_cgroups:
        unenforced = limited_resources
        reason = SYSTEMD_DRIVER
    elif "cpu" in limited_resources and not has_quota and not unenforced:
        unenforced = ["cpu"]
        reason = ENGINE_ON_V1
    if not unenforced or runtime.name == "fake":
        return {SIZE_NOT_ENFORCED: None}
    text = f"the node's {' and '.join(unenforced)} capacity is not enforced by cgroups: {reason}"
    log.warning("the node's size is not enforced", why=text)
    return {SIZE_NOT_ENFORCED: text}
