"""The operations on a pod's sandbox and containers, with their volumes, hooks and events.

A pod's worker calls them through `steps.py`, to carry out the plan of a sync. What the runtime is
told about a container comes from `container_config.py`.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from pybernetes.api.core_v1 import Container, LifecycleHandler, Pod, PodSpec
from pybernetes.client.events import EventRecorder
from pybernetes.contracts.dns_names import outside_dns_address
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import gap_fields
from pybernetes.rules.pod_resources import MEMORY, limited
from pybernetes.uninterrupted import in_thread

from ..cgroups.pods import PodGroups
from ..config import Config
from ..core.node.features import as_supported
from ..core.node.settings import SYNC_FREQUENCY_S
from ..core.pods import environment as env
from ..core.pods.ephemeral_containers import all_containers, container_named
from ..core.pods.events import field_path_of
from ..core.pods.observed import Observed
from ..core.pods.plan import ResizeContainer, StartContainer, StopContainer
from ..core.pods.resize import (
    memory_decrease_error,
    with_allocated_resources,
    with_effective_resources,
)
from ..core.pods.resolver import resolver_of
from ..core.pods.restarts import NOT_MOUNTED, PULL_FAILED, Backoff
from ..core.pods.security import is_privileged
from ..core.pods.stop_order import spec_grace_s
from ..core.volumes.contents import MEMORY as MEMORY_MEDIUM
from ..devices.pods import PodDevices
from ..host import log_links
from ..runtime.protocol import (
    ContainerRuntime,
    SandboxConfig,
    StartError,
)
from ..runtime.refusals import refuse_gaps
from ..volumes import files
from ..volumes.pods import PodVolumes
from . import hooks, host_names, placement, resolv_conf, termination
from .addresses import AddressPool
from .container_config import ContainerConfigs
from .policy_gate import PolicyGate
from .prober import Prober
from .references import ReferenceReader

if TYPE_CHECKING:
    from .simulator import Simulator

GRACE_MIN_S = 2.0
"""Minimum time between SIGTERM and SIGKILL. Source: minimumGracePeriodInSeconds."""


@dataclass(frozen=True, slots=True)
class PodActions:
    """The operations shared by all pod workers of a node; holds no per-pod state."""

    config: Config
    runtime: ContainerRuntime
    prober: Prober
    references: ReferenceReader
    volumes: PodVolumes
    devices: PodDevices
    recorder: EventRecorder
    addresses: AddressPool
    groups: PodGroups  # the pods' cgroups
    backoff: Backoff = Backoff()
    """The initial and maximum restart backoff."""
    resync_s: float = SYNC_FREQUENCY_S
    """The resync interval for changes without events, such as aging tokens and CSI republishing."""
    seccomp_default: bool = False
    policies: PolicyGate | None = None  # delays a new pod until its NetworkPolicies apply
    simulator: "Simulator | None" = None
    """Set for the fake runtime."""

    @property
    def _container_configs(self) -> ContainerConfigs:
        return ContainerConfigs(
            config=self.config,
            runtime=self.runtime,
            volumes=self.volumes,
            devices=self.devices,
            recorder=self.recorder,
            groups=self.groups,
            seccomp_default=self.seccomp_default,
        )

    def without_unsupported(self, pod: Pod) -> Pod:
        """Return a pod without the settings that the emulated Kubernetes release ignores."""
        return as_supported(pod, self.config.release)

    async def observe(self, pod: Pod) -> Observed:
        """Return a pod's state in the runtime. Kubernetes: `GetPodStatus`."""
        observed = await self.runtime.inspect(pod.metadata.uid)
        if self.simulator is not None:  # simulated containers outlast a reboot
            return observed
        return termination.correct_for_reboot(self.pod_dir(pod), pod, observed)

    async def create_sandbox(self, pod: Pod) -> None:
        """Create the pod's devices, cgroup and network. Raises StartError or Rejected.

        Kubernetes: `createPodSandbox`.
        """
        uid = pod.metadata.uid
        spec = pod.spec
        await placement.check_node(pod, self.config.node_name, self.references)
        await self.devices.allocate(pod)
        try:
            await self.devices.prepare(pod)
        except env.ConfigError as error:
            text = f"Failed to prepare dynamic resources: prepare dynamic resources: {error}"
            raise StartError("FailedPrepareDynamicResources", text) from error
        if spec.host_network:
            ip = self.config.node_ip
        else:
            try:
                ip = self.addresses.take(uid)
            except LookupError as error:
                raise StartError("FailedCreatePodSandBox", str(error)) from error
            if self.policies is not None:
                await self.policies.publish_ip_and_wait(pod, ip)
        try:
            cgroup = await in_thread(self.groups.make, with_effective_resources(pod))
        except OSError as error:
            text = f"unable to ensure pod container exists: {error}"
            raise StartError("FailedCreatePodContainer", text) from error
        try:
            hostname = host_names.hostname(pod, self.config, self.runtime)
        except ValueError as error:
            raise StartError("FailedCreatePodSandBox", str(error)) from error
        handler = await self._resolve_handler(spec.runtime_class_name)
        await self.volumes.clear_memory(pod)  # memory-backed emptyDirs start empty
        await self.runtime.create_sandbox(
            SandboxConfig(
                uid=uid,
                name=pod.metadata.name,
                namespace=pod.metadata.namespace,
                hostname=hostname,
                ip=ip,
                host_network=spec.host_network,
                resolv_conf=self._resolv_conf(pod),
                hosts=host_names.hosts_file(pod, ip, self.config, self.runtime),
                host_pid=spec.host_pid,
                host_ipc=spec.host_ipc,
                privileged=any(map(is_privileged, all_containers(pod))),
                share_processes=bool(spec.share_process_namespace),
                sysctls=_sysctls(spec),
                host_users=spec.host_users is not False,
                cgroup=cgroup,
                handler=handler,
            )
        )
        try:
            await self._limit_memory(with_effective_resources(pod))
        except OSError as error:
            raise StartError("FailedCreatePodContainer", f"memory limit: {error}") from error

    async def _resolve_handler(self, runtime_class: str | None) -> str:
        """Return the runtime handler of a RuntimeClass. Raises StartError."""
        if not runtime_class:
            return ""
        resolved = await self.references.runtime_class(runtime_class)
        if resolved is None:
            text = f'failed to get sandbox runtime: RuntimeClass "{runtime_class}" not found'
            raise StartError("FailedCreatePodSandBox", text)
        if resolved.handler not in (handler.name for handler in self.runtime.handlers):
            text = (
                f'failed to get sandbox runtime: no runtime for "{resolved.handler}" is configured'
            )
            raise StartError("FailedCreatePodSandBox", text)
        return resolved.handler

    async def start_container(self, pod: Pod, step: StartContainer, ip: str) -> None:
        """Start a container. Raises StartError with the waiting reason for its status.

        Kubernetes: `startContainer`.
        """
        if step.attempt == 0:  # a container from before an upgrade must be able to restart
            reliances = gap_fields.of_pod_spec(msgspec.to_builtins(pod.spec))
            refuse_gaps(reliances, self.runtime.gaps, self.config)
        references = await self.references.read(pod, fresh=step.attempt == 0)
        if step.attempt == 0:
            pvs = references.persistent_volumes.values()
            await placement.check_volumes(pvs, self.config.node_name, self.references)
        try:
            await self._create_and_start(pod, step, references, ip)
        except StartError as error:
            if error.reason == PULL_FAILED and not self.config.release.predates("1.37"):
                self._container_configs.warn_of_pull_secrets(pod, references)
            raise

    async def _create_and_start(
        self, pod: Pod, step: StartContainer, references: env.References, ip: str
    ) -> None:
        container = container_named(self.without_unsupported(pod), step.name)
        is_creation_reported = False  # a runtime may report it, with more detail

        def emit(reason: str, message: str) -> None:
            nonlocal is_creation_reported
            if reason == "Created":
                if is_creation_reported:
                    return
                is_creation_reported = True
            type_ = "Normal" if reason in ("Pulling", "Pulled", "Created") else "Warning"
            self.event(pod, container.name, type_, reason, message)

        try:
            # The pod must not be frozen for a volume copy while its volumes are set up, because
            # that may change their files, as `fsGroup` does.
            async with self.prober.freezer.changing(pod.metadata.uid):
                container_config = await self._container_configs.prepare(
                    pod, container, step.attempt, references, ip
                )
        except env.NotMounted as error:
            raise StartError(NOT_MOUNTED, str(error), event=error.event) from error
        except env.ConfigError as error:  # as in the kubelet, the image is pulled regardless
            image_config = self._container_configs.image_config(pod, container, references)
            await self.runtime.pull(image_config, emit)
            raise StartError("CreateContainerConfigError", str(error)) from error
        try:
            async with self.prober.freezer.changing(pod.metadata.uid):
                await self.runtime.start_container(pod.metadata.uid, container_config, emit)
        except StartError as error:
            if error.reason == "RunContainerError":  # it was created, but did not start
                emit("Created", "Container created")
            raise
        emit("Created", "Container created")
        self.event(pod, container.name, "Normal", "Started", "Container started")
        hook = container.lifecycle.post_start if container.lifecycle else None
        if hook is not None and not await self._run_hook(pod, container, "PostStartHook", hook, ip):
            stop = StopContainer(container.name, spec_grace_s(pod), "FailedPostStartHook")
            await self.stop_containers(pod, [stop], ip)

    async def stop_containers(self, pod: Pod, steps: Sequence[StopContainer], ip: str) -> None:
        """Stop containers concurrently within their grace period: preStop, SIGTERM, SIGKILL.

        Kubernetes: `killContainersWithSyncResult`.
        """
        stopped = {step.name: asyncio.Event() for step in steps}
        async with asyncio.TaskGroup() as tasks:
            for step in steps:
                predecessors = [stopped[name] for name in step.after if name in stopped]
                stopping = self._stop_container(pod, step, ip, predecessors, stopped[step.name])
                tasks.create_task(stopping, name=f"stop-{step.name}")

    async def _stop_container(
        self,
        pod: Pod,
        step: StopContainer,
        ip: str,
        predecessors: Sequence[asyncio.Event],
        stopped: asyncio.Event,
    ) -> None:
        """Stop one container, waiting within the grace period for its predecessors to stop.

        Kubernetes: `killContainer`.
        """
        container = container_named(pod, step.name)
        self.event(pod, step.name, "Normal", "Killing", step.message)
        deadline_s = asyncio.get_running_loop().time() + step.grace_s
        hook = container.lifecycle.pre_stop if container.lifecycle else None
        if step.grace_s > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline_s):
                    if hook is not None:
                        await self._run_hook(pod, container, "PreStopHook", hook, ip)
                    for predecessor in predecessors:
                        await predecessor.wait()
        remaining_s = max(GRACE_MIN_S, deadline_s - asyncio.get_running_loop().time())
        await self.runtime.stop_container(pod.metadata.uid, step.name, remaining_s)
        stopped.set()

    async def resize_container(self, pod: Pod, step: ResizeContainer) -> None:
        """Update a running container's limits. Raises StartError if that is not possible.

        Kubernetes: `updateContainerResources`.
        """
        run = (await self.runtime.inspect(pod.metadata.uid)).newest(step.name)
        usage = await in_thread(self.groups.usage, run) if run else None
        used_bytes = usage.memory_bytes if usage else 0
        current_limits = run.limits if run else None
        if text := memory_decrease_error(step.name, current_limits, step.limits, used_bytes):
            raise StartError("ResizeError", text)
        await self.runtime.resize_container(pod.metadata.uid, step.name, step.limits)
        if self.runtime.uses_pod_cgroups and (text := self.groups.not_enforced(step.limits)):
            self.event(pod, step.name, "Warning", "LimitsNotEnforced", text)

    async def resize_pod(self, pod: Pod, *, is_deferred: bool) -> None:
        """Update the pod's cgroup. A resize that `is_deferred` keeps the allocated resources."""
        pod = with_allocated_resources(pod) if is_deferred else pod
        if self.groups.is_outdated(pod):
            await in_thread(self.groups.follow, pod)
        await self._limit_memory(pod)

    async def _limit_memory(self, pod: Pod) -> None:
        """Give the runtime the pod's memory limit, for a node without cgroups. Raises OSError."""
        memory_volumes = [
            self.pod_dir(pod) / volume.name
            for volume in pod.spec.volumes
            if volume.empty_dir is not None and volume.empty_dir.medium == MEMORY_MEDIUM
        ]
        limit_bytes = limited(pod.spec).get(MEMORY, 0)
        await self.runtime.limit_pod(pod.metadata.uid, limit_bytes, memory_volumes)

    async def refresh_volumes(self, pod: Pod, ip: str) -> None:
        """Bring the files of ConfigMaps and Secrets up to date."""
        references = await self.references.read(pod, fresh=False)
        try:
            await self.volumes.refresh(pod, references, ip)
        except env.ConfigError as error:
            self.recorder.event(pod, "Warning", "FailedMount", str(error))

    async def release_network(self, pod: Pod) -> bool:
        """Release a terminal pod's volumes, devices and address, keeping its logs.

        Return False if a driver is unavailable; the pod's deletion would wait for it.
        """
        uid = pod.metadata.uid
        failures = {}
        try:
            await self.volumes.release(uid)
        except OSError as error:
            failures["FailedMount"] = error.strerror or str(error)
        try:
            await self.devices.release(uid)
        except env.ConfigError as error:
            text = f"Failed to unprepare dynamic resources: {error}"
            failures["FailedPrepareDynamicResources"] = text
        for reason, text in failures.items():
            self.recorder.event(pod, "Warning", reason, text)
        await self.runtime.release_network(uid)
        self.addresses.release(uid)
        return not failures

    async def pods(self) -> set[str]:
        """Return the UIDs of all pods that still have resources on this node."""
        uids = self.volumes.pods() | self.devices.pods() | await in_thread(self.groups.uids)
        return await self.runtime.pods() | uids

    async def remove(self, pod: Pod) -> None:
        """Remove all of a pod's resources from this node. Idempotent."""
        await self.runtime.remove_sandbox(pod.metadata.uid)
        await in_thread(log_links.remove, self.config.data_dir, pod.metadata.uid)
        await in_thread(self.groups.remove, pod.metadata.uid)
        await self.volumes.remove(pod.metadata.uid)
        try:
            await self.devices.release(pod.metadata.uid)
        except env.ConfigError as error:
            raise OSError(f"unprepare dynamic resources: {error}") from error
        self.addresses.release(pod.metadata.uid)
        self.references.forget(pod.metadata.uid)

    async def _run_hook(
        self, pod: Pod, container: Container, hook_name: str, hook: LifecycleHandler, ip: str
    ) -> bool:
        def warn(container_name: str, reason: str, message: str) -> None:
            self.event(pod, container_name, "Warning", reason, message)

        return await hooks.run(
            self.prober, pod=pod, container=container, name=hook_name, hook=hook, ip=ip, warn=warn
        )

    def event(self, pod: Pod, container_name: str, type_: str, reason: str, text: str) -> None:
        """Emit an event for a container, or for the pod if `container_name` is empty."""
        field_path = field_path_of(pod.spec, container_name)
        self.recorder.event(pod, type_, reason, text, field_path=field_path)

    def pod_dir(self, pod: Pod) -> Path:
        """Return the pod's directory in the agent's data directory."""
        return files.root_of(self.config.data_dir, pod.metadata.uid)

    def _resolv_conf(self, pod: Pod) -> str:
        """Return the pod's resolv.conf, and emit warnings about dropped entries."""
        config = self.config
        node_resolver = resolv_conf.read(config.resolv_conf)
        result = resolver_of(
            pod,
            node_resolver,
            config.dns_address,
            config.cluster_domain,
            outside_dns_address=outside_dns_address(IPv4Network(config.service_cidr)),
            has_node_network=self.runtime.has_node_network,
        )
        for warning in result.warnings:
            self.recorder.event(pod, "Warning", "DNSConfigForming", warning)
        return result.resolver.text


def _sysctls(spec: PodSpec) -> dict[str, str]:
    sysctls = spec.security_context.sysctls if spec.security_context else ()
    return {sysctl.name: sysctl.value for sysctl in sysctls}
