"""The messages about faults of a pod that a default node hides, and a strict node does not. Pure.

Each names the cause and a fix. See `pybernetes.contracts.forgiven`.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Final

from pybernetes.api.core_v1 import Container, Pod

from .capabilities import NAMES
from .env_files import value_of
from .observed import ContainerRun

KUBELET_VISIBLE_RUN_MIN: Final = timedelta(seconds=0.25)
"""A kubelet, which looks once per second, rarely sees a shorter run as running."""


def unpulled_image(image: str) -> str:
    """Describe a local image that runs although its policy asks for a pull."""
    return (
        f'On Kubernetes, image "{image}" would be pulled, and the pod would not start unless the'
        " registry has it: imagePullPolicy is Always, the default for the tag latest, but the image"
        " was built or loaded locally. Set imagePullPolicy: IfNotPresent."
    )


def early_crash(pod: Pod, run: ContainerRun) -> str:
    """Describe a run that ended before its startup check; "" if it would have had no traffic."""
    has_controller = any(owner.controller for owner in pod.metadata.owner_references)
    is_workload = has_controller and pod.spec.restart_policy == "Always"
    is_first_crash = run.attempt == 0 and run.exit_code != 0
    duration = (run.finished_at or run.started_at) - run.started_at
    was_visible = duration >= KUBELET_VISIBLE_RUN_MIN
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    has_port = any(container.ports for container in containers if container.name == run.name)
    is_deleted = pod.metadata.deletion_timestamp is not None
    if is_deleted or not (is_workload and has_port and is_first_crash and was_visible):
        return ""
    return (
        f"On Kubernetes, container {run.name} could have become Ready before it crashed, received"
        " traffic and advanced its rollout: it has no readiness probe. Add a readinessProbe."
    )


def misplaced_volume(pv_name: str, node_name: str) -> str:
    """Describe a PV that is mounted although its node affinity excludes the node."""
    return (
        f"On Kubernetes, this pod would not start: the nodeAffinity of PV {pv_name} excludes node"
        f" {node_name}. Let the scheduler choose the node, instead of setting nodeName."
    )


def relative_working_dir(path: str) -> str:
    """Describe a working directory that is resolved from the root."""
    return (
        f'On Kubernetes, the container would not start: its workingDir "{path}" is relative.'
        " Write an absolute path."
    )


def prefixed_capabilities(added: Sequence[str]) -> Iterator[str]:
    """Describe each capability that is granted although its name starts with `CAP_`."""
    for name in added:
        plain_name = name.upper().removeprefix("CAP_")
        if name.upper() not in NAMES and plain_name in NAMES:
            yield (
                f"On Kubernetes, the container would lack the capability {name}: containerd ignores"
                f" a name with the prefix CAP_. Write {plain_name}."
            )


def nested_image_volumes(declared: Sequence[str], mounted: Sequence[str]) -> Iterator[str]:
    """Describe each VOLUME of an image whose files are kept by a mount above it."""
    for path in declared:
        parents = [target for target in mounted if path.startswith(f"{target.rstrip('/')}/")]
        if parents:
            yield (
                f"On Kubernetes, the files in {path} would be lost at each restart: the image"
                f" declares that path as a VOLUME, which covers the volume at"
                f" {max(parents, key=len)}. Mount the volume at {path}."
            )


def env_file_faults(container: Container, files: Mapping[tuple[str, str], str]) -> Iterator[str]:
    """Describe each missing env file or empty value with which a container starts anyway.

    `files` has the texts, by volume and path, from which the container's variables were taken.
    """
    sources = (variable.value_from for variable in container.env if variable.value_from)
    for ref in filter(None, (source.file_key_ref for source in sources)):
        text = files.get((ref.volume_name, ref.path))
        prefix = "On Kubernetes, the container would not start:"
        if text is None and ref.optional:
            yield (
                f"{prefix} the env file {ref.path} must exist, although its fileKeyRef is optional."
                " Let the init container create an empty file."
            )
        elif text is not None and not ref.optional and value_of(text, ref.key) == "":
            yield (
                f"{prefix} {ref.key} is empty in the env file {ref.path}, so it counts as missing."
                " Set optional: true in its fileKeyRef."
            )
