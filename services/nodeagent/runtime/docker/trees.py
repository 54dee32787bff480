"""Builds and parses the Docker API's JSON for sandboxes and containers.

Source: Docker Engine API, HostConfig; moby, daemon/daemon_unix.go (parseSecurityOpt).
"""

import re
from collections.abc import Iterable, Mapping
from math import ceil
from typing import Any

from pybernetes.machinery import timestamps

from ...config import Config
from ...core.node.settings import Settings
from ...core.pods.observed import START_ERROR, START_ERROR_CODE, ContainerRun, Limits, Phase
from ...core.pods.security import RUNTIME_DEFAULT, UNCONFINED, Security, user_of_image
from ...core.resources.groups import MILLI, PERIOD_US, SHARES_MIN, SHARES_PER_CPU, container_values
from ..oom import attainable_score
from ..protocol import BoundMount, ContainerConfig, SandboxConfig, exit_reason
from . import pause

# The keys of our labels.
CLUSTER = "pybernetes.cluster"
"""Its value is the name of the cluster's network. Node names alone may repeat across clusters."""
NODE = "pybernetes.node"
POD = "pybernetes.pod-uid"
NAME = "pybernetes.container"
"""Its value is the container's name in its pod. A sandbox lacks this label."""
ATTEMPT = "pybernetes.attempt"
"""Its value is the run's attempt number."""
PROPAGATION = {"": "", "HostToContainer": "rslave", "Bidirectional": "rshared"}
"""Mount propagation modes in Docker's terms.

Docker defaults to rprivate, but rejects an explicit rprivate for its own directories.
"""
PAUSE_OOM_SCORE = -998
"""The pause container's OOM score: it is killed last, since a pod dies with its sandbox.

Source: kubelet, pkg/kubelet/qos/policy.go.
"""
NANOS_PER_MILLI = 1_000_000
OPEN_FILES_MAX = 1 << 20
"""The cap on the soft limit of open files: some programs allocate memory for each possible one."""
NO_SELINUX_LABEL = "label=disable"
"""Volumes are not labelled, so SELinux would deny a confined container its files."""


def node_labels(config: Config) -> dict[str, str]:
    """Return the labels of everything that belongs to this node."""
    return {CLUSTER: config.bridge, NODE: config.node_name}


def pairs(labels: Mapping[str, str]) -> list[str]:
    """Format labels as `key=value` filter strings."""
    return [f"{key}={value}" for key, value in labels.items()]


def labels_of(node: Config, uid: str) -> dict[str, str]:
    """Return the labels of everything that belongs to a pod."""
    return node_labels(node) | {POD: uid}


def sandbox_tree(
    node: Config, config: SandboxConfig, *, has_selinux: bool = False
) -> dict[str, Any]:
    """Return the create request for a pod's pause container.

    The container gets an empty network namespace, which the node agent connects to the bridge in a
    millisecond. Docker would start a helper process for that, and take longer than the rest of the
    pod's start. The container runs without seccomp, since it makes only two system calls and a
    filter is slow to load.
    """
    security_options = ["seccomp=unconfined"]
    if has_selinux:
        security_options.append(NO_SELINUX_LABEL)
    return {
        "Image": pause.IMAGE,
        "Hostname": "" if config.host_network else config.hostname,
        "Labels": labels_of(node, config.uid) | {"pybernetes.pod": config.name},
        "NetworkDisabled": not config.host_network,
        "HostConfig": {
            "NetworkMode": "host" if config.host_network else "none",
            "IpcMode": "host" if config.host_ipc else "shareable",
            "PidMode": "host" if config.host_pid else "",
            "UsernsMode": "host" if config.host_users else "",
            "Sysctls": dict(config.sysctls),
            "Runtime": config.handler,
            "CgroupParent": config.cgroup,
            "CpuShares": SHARES_MIN,
            "OomScoreAdj": attainable_score(PAUSE_OOM_SCORE),
            "SecurityOpt": security_options,
            "LogConfig": {"Type": "none"},
        },
    }


def container_tree(
    node: Config,
    pod: SandboxConfig,
    config: ContainerConfig,
    mounts: Iterable[BoundMount],
    image_user: str,
    seccomp: str,
    *,
    has_selinux: bool = False,
) -> dict[str, Any]:
    """Return the create request for a container.

    `image_user` is the image's `USER`. `seccomp` is the profile's JSON, if the container's
    seccompProfile has the type Localhost.
    """
    pause_container = f"container:{node.node_name}-{pod.uid}"
    shares_pids = pod.host_pid or pod.share_processes
    tree: dict[str, Any] = {
        "Image": config.image,
        "Env": [f"{key}={value}" for key, value in config.env.items()],
        "Tty": config.tty,
        "OpenStdin": config.stdin,
        "StdinOnce": config.stdin and config.stdin_once,
        "StopSignal": config.stop_signal,
        "Healthcheck": {"Test": ["NONE"]},  # Kubernetes never runs an image's HEALTHCHECK
        "Labels": labels_of(node, pod.uid) | {NAME: config.name, ATTEMPT: str(config.attempt)},
        "HostConfig": {
            "NetworkMode": pause_container,
            "IpcMode": pause_container,
            "PidMode": pause_container if shares_pids else "",
            "UsernsMode": "host" if pod.host_users else "",
            "Mounts": list(map(_mount, mounts)),
            "Runtime": pod.handler,
            "GroupAdd": [str(group) for group in config.groups],
            "CgroupParent": pod.cgroup,
            "OomScoreAdj": attainable_score(config.oom_score),
            **limits_of(config.limits),
            **privileges(config.security, seccomp),
            "Devices": [
                {
                    "PathOnHost": host_path,
                    "PathInContainer": container_path,
                    "CgroupPermissions": "rwm",
                }
                for container_path, host_path in config.devices.items()
            ],
        },
    }
    if has_selinux:
        tree["HostConfig"]["SecurityOpt"].append(NO_SELINUX_LABEL)
    if config.command:
        tree["Entrypoint"] = list(config.command)
    if config.args or config.command:
        tree["Cmd"] = list(config.args)
    if config.working_dir:
        tree["WorkingDir"] = config.working_dir
    user = user_of_image(image_user) if config.user is None else str(config.user)
    tree["User"] = user if config.group is None else f"{user}:{config.group}"
    return tree


def _mount(bound: BoundMount) -> dict[str, Any]:
    options: dict[str, Any] = {"Propagation": PROPAGATION[bound.propagation]}
    if bound.recursive_read_only:
        options["ReadOnlyForceRecursive"] = True
    elif bound.read_only:
        options["ReadOnlyNonRecursive"] = True
    return {
        "Type": "bind",
        "Source": bound.source,
        "Target": bound.target,
        "ReadOnly": bound.read_only,
        "BindOptions": options,
    }


def log_config(settings: Settings) -> dict[str, Any]:
    """Return the LogConfig, with the size and number of rotated files."""
    size = settings.container_log_max_size
    files = settings.container_log_max_files
    return {"Type": "json-file", "Config": {"max-size": f"{size:d}", "max-file": f"{files}"}}


def ulimits(default_limits: str) -> list[dict[str, Any]]:
    """Return Ulimits that raise the soft limit of open files, which is 1,024 since Docker 29.

    `default_limits` is /proc/PID/limits of a container without Ulimits; empty if it has exited. Its
    hard limit is kept, because runc may be unable to set a higher one.
    """
    match = re.search(
        r"^Max open files +(?P<soft>\d+) +(?P<hard>\d+)", default_limits, re.MULTILINE
    )
    if match is None:
        return []
    soft = int(match["soft"])
    hard = int(match["hard"])
    raised = min(hard, OPEN_FILES_MAX)
    return [{"Name": "nofile", "Soft": max(soft, raised), "Hard": hard}]


def limits_of(limits: Limits) -> dict[str, int]:
    """Convert limits to HostConfig fields.

    CPU is limited by a quota, because `NanoCpus` cannot exceed the host's CPU count.
    """
    values = container_values(limits)
    return {
        "CpuShares": values.shares or 0,
        "CpuQuota": values.quota_us or 0,
        "CpuPeriod": values.period_us,
        "Memory": limits.memory_bytes,
        "MemorySwap": limits.memory_bytes,
    }


def _parse_limits(host_config: Mapping[str, Any]) -> Limits:
    """Convert HostConfig fields back to limits. The minimum of CPU shares means no CPU request."""
    period_us = host_config["CpuPeriod"] or PERIOD_US
    shares = host_config["CpuShares"]
    quota_milli = host_config["CpuQuota"] * MILLI // period_us
    return Limits(
        cpu_milli=quota_milli or host_config["NanoCpus"] // NANOS_PER_MILLI,
        memory_bytes=host_config["Memory"],
        cpu_request_milli=ceil(shares * MILLI / SHARES_PER_CPU) if shares > SHARES_MIN else 0,
    )


def run_of(details: Mapping[str, Any], image_id: str) -> ContainerRun:
    """Convert a container's inspect output to a ContainerRun."""
    labels = details["Config"]["Labels"]
    state = details["State"]
    is_running = state["Status"] in ("running", "paused", "restarting")
    code = 0 if is_running else int(state["ExitCode"])
    reason = exit_reason(code, is_oom_killed=state.get("OOMKilled", False))
    started = state["StartedAt"]
    finished = state["FinishedAt"]
    if state["Status"] == "created":  # it failed to start, so it has no timestamps
        code = START_ERROR_CODE
        reason = START_ERROR
        started = details["Created"]
        finished = details["Created"]
    return ContainerRun(
        name=labels[NAME],
        attempt=int(labels[ATTEMPT]),
        id=f"docker://{details['Id']}",
        image=details["Config"]["Image"],
        image_id=image_id,
        phase=Phase.RUNNING if is_running else Phase.EXITED,
        started_at=timestamps.parse(started),
        finished_at=None if is_running else timestamps.parse(finished),
        exit_code=code,
        reason="" if is_running else reason,
        message=state.get("Error", ""),
        limits=_parse_limits(details["HostConfig"]),
        pid=state["Pid"],
        spec_image=details["Config"]["Image"],
    )


def privileges(security: Security, seccomp: str) -> dict[str, Any]:
    """Return the security part of a HostConfig; `seccomp` is a Localhost profile's JSON."""
    options = ["no-new-privileges"] if security.no_new_privileges else []
    if security.seccomp == UNCONFINED:
        options.append("seccomp=unconfined")
    elif security.seccomp != RUNTIME_DEFAULT:
        options.append(f"seccomp={seccomp}")
    if security.apparmor == UNCONFINED:
        options.append("apparmor=unconfined")
    elif security.apparmor not in ("", RUNTIME_DEFAULT):
        options.append(f"apparmor={security.apparmor}")
    tree: dict[str, Any] = {
        "Privileged": security.privileged,
        "CapAdd": list(security.add),
        "CapDrop": list(security.drop),
        "SecurityOpt": options,
        "ReadonlyRootfs": security.read_only_root,
    }
    if not security.masked_proc:
        tree |= {"MaskedPaths": [], "ReadonlyPaths": []}
    return tree
