"""Builds and parses the CRI messages for sandboxes and containers. Pure.

Source: kubelet, pkg/kubelet/kuberuntime (kuberuntime_sandbox.go, security_context.go).
"""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from pybernetes.engine.kernel_paths import MASKED_PATHS, READ_ONLY_PATHS
from pybernetes.rpc.cri import v1_pb2 as pb

from ...config import Config
from ...core.pods.observed import ContainerRun, Image, Limits, Phase
from ...core.pods.security import RUNTIME_DEFAULT, UNCONFINED, Security, user_of_image
from ...core.resources.groups import MILLI, PERIOD_US, SHARES_MIN, SHARES_PER_CPU, container_values
from ..protocol import BoundMount, ContainerConfig, SandboxConfig, exit_reason

# The keys of the labels that we put on sandboxes and containers. The stop signal is kept in a label
# because CRI's own field for it is too new for most runtimes.
CLUSTER = "pybernetes.cluster"
NODE = "pybernetes.node"
POD = "pybernetes.pod-uid"
STOP_SIGNAL = "pybernetes.stop-signal"
IMAGE = "pybernetes.image"

LOG = "log"
"""The file name of a container's log."""
PROPAGATION: Final = {
    "": pb.PROPAGATION_PRIVATE,
    "HostToContainer": pb.PROPAGATION_HOST_TO_CONTAINER,
    "Bidirectional": pb.PROPAGATION_BIDIRECTIONAL,
}
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
NANOS_PER_MICRO: Final = 1000
Profile = pb.SecurityProfile


def labels_of(node: Config, uid: str = "") -> dict[str, str]:
    """Return the labels of everything that belongs to this node, or to one of its pods."""
    # The name of the pod network's bridge identifies the cluster on this machine.
    labels = {CLUSTER: node.bridge, NODE: node.node_name}
    return {**labels, POD: uid} if uid else labels


def sandbox_config(
    node: Config, pod: SandboxConfig, logs: str, attempt: int
) -> pb.PodSandboxConfig:
    """Build a PodSandboxConfig. `logs` is the pod's log directory."""
    return pb.PodSandboxConfig(
        metadata=pb.PodSandboxMetadata(
            name=pod.name, uid=pod.uid, namespace=pod.namespace, attempt=attempt
        ),
        hostname="" if pod.host_network else pod.hostname,
        log_directory=logs,
        labels=labels_of(node, pod.uid),
        linux=pb.LinuxPodSandboxConfig(
            cgroup_parent=pod.cgroup,
            sysctls=pod.sysctls,
            security_context=pb.LinuxSandboxSecurityContext(
                namespace_options=_namespace_options(pod),
                privileged=pod.privileged,
                seccomp=Profile(profile_type=Profile.RuntimeDefault),
            ),
        ),
    )


def container_config(
    node: Config,
    pod: SandboxConfig,
    config: ContainerConfig,
    mounts: Sequence[BoundMount],
    image: Image,
    seccomp_path: str,
    target_id: str,
) -> pb.ContainerConfig:
    """Build a CRI ContainerConfig.

    `seccomp_path` is set for a Localhost profile, and `target_id` for an ephemeral container.
    """
    labels = labels_of(node, pod.uid) | {IMAGE: config.image}
    if config.stop_signal:
        labels[STOP_SIGNAL] = config.stop_signal
    return pb.ContainerConfig(
        metadata=pb.ContainerMetadata(name=config.name, attempt=config.attempt),
        image=pb.ImageSpec(image=image.id),
        command=config.command,
        args=config.args,
        working_dir=config.working_dir,
        envs=[
            pb.KeyValue(key=key, value=value.encode(errors="surrogateescape"))
            for key, value in config.env.items()
        ],
        mounts=[_mount(mount) for mount in mounts],
        devices=[
            pb.Device(container_path=container_path, host_path=host_path, permissions="rwm")
            for container_path, host_path in config.devices.items()
        ],
        CDI_devices=[pb.CDIDevice(name=name) for name in config.cdi_devices],
        labels=labels,
        annotations=config.annotations,
        log_path=f"{config.name}/{config.attempt}/{LOG}",
        stdin=config.stdin,
        stdin_once=config.stdin and config.stdin_once,
        tty=config.tty,
        linux=pb.LinuxContainerConfig(
            resources=resources_of(config.limits, config.oom_score),
            security_context=_security_context(pod, config, image, seccomp_path, target_id),
        ),
    )


def resources_of(limits: Limits, oom_score: int = 0) -> pb.LinuxContainerResources:
    """Convert limits to CRI resources."""
    values = container_values(limits)
    return pb.LinuxContainerResources(
        cpu_shares=values.shares or 0,
        cpu_quota=values.quota_us or 0,
        cpu_period=values.period_us,
        memory_limit_in_bytes=limits.memory_bytes,
        memory_swap_limit_in_bytes=limits.memory_bytes,
        oom_score_adj=oom_score,
    )


def limits_of(resources: pb.LinuxContainerResources) -> Limits:
    """Convert CRI resources to limits."""
    period_us = resources.cpu_period or PERIOD_US
    shares = resources.cpu_shares
    request_milli = -(-shares * MILLI // SHARES_PER_CPU)  # rounded up
    return Limits(
        cpu_milli=max(0, resources.cpu_quota) * MILLI // period_us,
        memory_bytes=resources.memory_limit_in_bytes,
        cpu_request_milli=request_milli if shares > SHARES_MIN else 0,
    )


def run_of(status: pb.ContainerStatus, runtime: str, pid: int, limits: Limits) -> ContainerRun:
    """Convert a CRI container status to a ContainerRun."""
    is_running = status.state == pb.CONTAINER_RUNNING
    code = 0 if is_running else status.exit_code
    return ContainerRun(
        name=status.metadata.name,
        attempt=status.metadata.attempt,
        id=f"{runtime}://{status.id}",
        image=status.image.image,
        image_id=status.image_ref,
        phase=Phase.RUNNING if is_running else Phase.EXITED,
        started_at=from_nanos(status.started_at or status.created_at),
        finished_at=None if is_running else from_nanos(status.finished_at or status.created_at),
        exit_code=code,
        reason="" if is_running else status.reason or exit_reason(code),
        message=status.message,
        limits=limits,
        pid=pid if is_running else 0,
        spec_image=status.labels.get(IMAGE, ""),
    )


def image_of(image: pb.Image) -> Image:
    """Convert a CRI image to an Image."""
    # An image with tags but no registry digest was loaded locally. It cannot be pulled again, so it
    # is pinned against garbage collection.
    is_loaded = bool(image.repo_tags and not image.repo_digests)
    return Image(
        id=image.id,
        names=(*image.repo_tags, *image.repo_digests),
        size_bytes=image.size,
        user=str(image.uid.value) if image.HasField("uid") else image.username,
        pinned=image.pinned or is_loaded,
    )


def from_nanos(nanos: int) -> datetime:
    """Convert Unix nanoseconds to a datetime."""
    return EPOCH + timedelta(microseconds=nanos // NANOS_PER_MICRO)


def _namespace_options(pod: SandboxConfig, target_id: str = "") -> pb.NamespaceOption:
    if target_id:
        pid_mode = pb.TARGET
    elif pod.host_pid:
        pid_mode = pb.NODE
    elif pod.share_processes:
        pid_mode = pb.POD
    else:
        pid_mode = pb.CONTAINER
    return pb.NamespaceOption(
        network=pb.NODE if pod.host_network else pb.POD,
        ipc=pb.NODE if pod.host_ipc else pb.POD,
        pid=pid_mode,
        target_id=target_id,
    )


def _security_context(
    pod: SandboxConfig, config: ContainerConfig, image: Image, seccomp_path: str, target_id: str
) -> pb.LinuxContainerSecurityContext:
    security = config.security
    context = pb.LinuxContainerSecurityContext(
        capabilities=pb.Capability(add_capabilities=security.add, drop_capabilities=security.drop),
        privileged=security.privileged,
        namespace_options=_namespace_options(pod, target_id),
        readonly_rootfs=security.read_only_root,
        supplemental_groups=config.groups,
        no_new_privs=security.no_new_privileges,
        masked_paths=MASKED_PATHS if security.masked_proc else (),
        readonly_paths=READ_ONLY_PATHS if security.masked_proc else (),
        seccomp=_profile(security.seccomp, seccomp_path),
    )
    if config.strict_groups:
        context.supplemental_groups_policy = pb.Strict
    user = user_of_image(image.user) if config.user is None else str(config.user)
    if user.isdecimal():
        context.run_as_user.value = int(user)
    else:
        context.run_as_username = user
    if config.group is not None:
        context.run_as_group.value = config.group
    if security.apparmor:
        context.apparmor.CopyFrom(_profile(security.apparmor, security.apparmor))
        context.apparmor_profile = _legacy_apparmor_profile(security)
    return context


def _profile(profile: str, localhost_ref: str) -> pb.SecurityProfile:
    if profile == UNCONFINED:
        return Profile(profile_type=Profile.Unconfined)
    if profile == RUNTIME_DEFAULT:
        return Profile(profile_type=Profile.RuntimeDefault)
    return Profile(profile_type=Profile.Localhost, localhost_ref=localhost_ref)


def _legacy_apparmor_profile(security: Security) -> str:
    """Return the AppArmor profile in the form of CRI's older string field."""
    builtin: Mapping[str, str] = {UNCONFINED: "unconfined", RUNTIME_DEFAULT: "runtime/default"}
    return builtin.get(security.apparmor, f"localhost/{security.apparmor}")


def _mount(bound: BoundMount) -> pb.Mount:
    return pb.Mount(
        container_path=bound.target,
        host_path=bound.source,
        readonly=bound.read_only,
        propagation=PROPAGATION[bound.propagation],
        recursive_read_only=bound.recursive_read_only,
    )
