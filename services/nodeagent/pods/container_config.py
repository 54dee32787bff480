"""Turns a container of a pod's spec into the `ContainerConfig` from which a runtime starts it."""

from dataclasses import replace

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.client.events import EventRecorder
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..cgroups.pods import PodGroups
from ..config import Config
from ..core.images.pull_secrets import logins_of
from ..core.pods import environment as env
from ..core.pods.capabilities import as_in_containerd
from ..core.pods.ephemeral_containers import container_named, target_of
from ..core.pods.events import field_path_of
from ..core.pods.identity import has_strict_groups, identity_of
from ..core.pods.observed import UNKNOWN_CODE
from ..core.pods.resize import (
    limits_of,
    with_effective_resources,
)
from ..core.pods.restarts import should_restart
from ..core.pods.security import security_of
from ..core.resources.oom import oom_score
from ..core.volumes.contents import used_volumes
from ..core.volumes.pvc import annotated_groups
from ..devices.pods import PodDevices
from ..host import log_links
from ..runtime.protocol import (
    ContainerConfig,
    ContainerRuntime,
)
from ..volumes import files
from ..volumes.pods import PodVolumes
from . import env_files, mount_points, termination


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerConfigs:
    """Builds the configs of a node's containers, and prepares the files that they name."""

    config: Config
    runtime: ContainerRuntime
    volumes: PodVolumes
    devices: PodDevices
    recorder: EventRecorder
    groups: PodGroups
    seccomp_default: bool

    async def prepare(
        self, pod: Pod, container: Container, attempt: int, references: env.References, ip: str
    ) -> ContainerConfig:
        """Mount a container's volumes and return its runtime config. Raises ConfigError.

        Kubernetes: `generateContainerConfig`.
        """
        target = target_of(pod, container.name)
        if target and (await self.runtime.inspect(pod.metadata.uid)).newest(target) is None:
            raise env.ConfigError(f"unable to find target container {target}")
        pod_dir = files.root_of(self.config.data_dir, pod.metadata.uid)
        env_file_texts = await in_thread(env_files.read, pod_dir, container)
        references = replace(references, files=env_file_texts)
        # As in the kubelet, the error of a volume comes before that of a variable.
        ready_volumes = await self.volumes.set_up(pod, references, ip, container)
        variables = env.environment(pod, container, references, self.config.node_ip, ip)
        bound = await self.volumes.bind(pod, container, variables, ready_volumes)
        termination_mounts = await in_thread(
            termination.create_message_file,
            pod_dir,
            container,
            attempt,
            bound.mounts,
            self.runtime.owners,
        )
        cdi_names, edits = await self.devices.edits(pod, container)
        device_mounts = await self.volumes.bind_for_devices(edits)
        if nested_points := mount_points.find_nested(pod, container, bound.mounts):
            await in_thread(mount_points.create, nested_points)
        command, arguments = env.command(container, variables)
        identity = identity_of(pod, container)
        volume_groups = annotated_groups(pod, used_volumes(pod), references)
        effective = with_effective_resources(pod)
        security = security_of(pod, container, seccomp_default=self.seccomp_default)
        return replace(
            self.image_config(pod, container, references),
            attempt=attempt,
            command=command,
            args=arguments,
            env={**edits.default_env, **variables, **edits.env},
            working_dir=container.working_dir,
            mounts=[*bound.mounts, *termination_mounts, *device_mounts],
            devices={**bound.devices, **edits.devices},
            cdi_devices=cdi_names,
            annotations=edits.annotations,
            user=identity.user,
            group=identity.group,
            groups=[*identity.groups, *volume_groups, *edits.groups],
            strict_groups=has_strict_groups(pod),
            runs_once=not should_restart(container, pod.spec.restart_policy, UNKNOWN_CODE),
            tty=container.tty,
            stdin=container.stdin,
            stdin_once=container.stdin_once,
            target=target,
            limits=limits_of(effective, container_named(effective, container.name)),
            oom_score=oom_score(pod, container, self.groups.capacity_bytes),
            security=as_in_containerd(security),
            stop_signal=(container.lifecycle.stop_signal or "") if container.lifecycle else "",
            log_link=log_links.link_of(self.config.data_dir, pod.metadata, container.name, attempt),
        )

    def image_config(
        self, pod: Pod, container: Container, references: env.References
    ) -> ContainerConfig:
        """Return the part of a container's config that selects its image."""
        return ContainerConfig(
            name=container.name,
            attempt=0,
            image=container.image,
            pull_policy=container.image_pull_policy,
            command=container.command,
            logins=logins_of(self._pull_secrets(pod, references)),
        )

    def _pull_secrets(self, pod: Pod, references: env.References) -> list[dict[str, bytes]]:
        """Return the data of the pod's imagePullSecrets."""
        if self.config.release.predates("1.37"):  # later releases warn only after a failed pull
            self.warn_of_pull_secrets(pod, references)
        names = [secret.name for secret in pod.spec.image_pull_secrets]
        return [env.secret_data(references, name, optional=True) for name in names]

    def warn_of_pull_secrets(self, pod: Pod, references: env.References) -> None:
        """Emit an event that names the pod's missing imagePullSecrets, if there are any."""
        names = [secret.name for secret in pod.spec.image_pull_secrets]
        missing = ", ".join(name for name in names if references.secrets.get(name) is None)
        if missing:
            text = (
                f"Unable to retrieve some image pull secrets ({missing});"
                " attempting to pull the image may not succeed."
            )
            self._warn(pod, "", "FailedToRetrieveImagePullSecret", text)

    def _warn(self, pod: Pod, container_name: str, reason: str, text: str) -> None:
        field_path = field_path_of(pod.spec, container_name)
        self.recorder.event(pod, "Warning", reason, text, field_path=field_path)
