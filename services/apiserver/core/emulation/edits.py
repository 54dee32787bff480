"""Edits that remove a disabled feature from an object that is being written.

For most features it is enough to remove one field (`drop_field`). The others need the functions in
`EDITS`. The release table refers to them by key, and `writes.py` applies them.

An edit receives one part of the object, such as a PodSpec. It returns the fields to change there,
where None means removal. It returns `{}` if the part does not use the feature.

Source: Kubernetes pkg/api/pod/util.go and pkg/api/persistentvolumeclaim/util.go.
"""

from collections.abc import Callable, Mapping
from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..resources.container_lists import CONTAINER_LISTS

Edit = Callable[[Json], Json]


def drop_field(field: str) -> Edit:
    """Return the edit that removes a field."""
    return lambda part: {field: None} if field in part else {}


def _drop_pod_generation(pod: Json) -> Json:
    metadata = trees.dict_at(pod, "metadata")
    return {"metadata": trees.without(metadata, "generation")} if "generation" in metadata else {}


def _reset_proc_mount(security_context: Json) -> Json:
    return (
        {}
        if security_context.get("procMount", "Default") == "Default"
        else {"procMount": "Default"}
    )


def _drop_lone_stop_signal(container: Json) -> Json:
    """Remove a container's lifecycle if it has nothing but a stopSignal."""
    is_alone = trees.dict_at(container, "lifecycle").keys() == {"stopSignal"}
    return {"lifecycle": None} if is_alone else {}


def _drop_foreign_data_source(spec: Json) -> Json:
    """Remove a PVC's dataSourceRef if it names a namespace.

    Differs: Kubernetes leaves it in PVC templates. Stored StatefulSets have already lost it, and
    their templates are immutable, so their manifests could no longer be applied.
    """
    return {"dataSourceRef": None} if trees.text_at(spec, "dataSourceRef.namespace") else {}


def _drop_restart_policies(spec: Json) -> Json:
    """Remove the restartPolicy of every container that is not a sidecar."""
    changes = {}
    # A sidecar is an init container with `Always`. A regular container may have no policy.
    for list_name, allowed_policy in (("initContainers", "Always"), ("containers", None)):
        containers = trees.list_at(spec, list_name)
        edited = []
        for container in containers:
            is_allowed = container.get("restartPolicy") == allowed_policy
            edited.append(container if is_allowed else trees.without(container, "restartPolicy"))
        if edited != containers:
            changes[list_name] = edited
    return changes


def _drop_image_volumes(spec: Json) -> Json:
    """Remove image volumes, and their mounts."""
    volumes = trees.list_at(spec, "volumes")
    image_volume_names = {volume.get("name") for volume in volumes if "image" in volume}
    if not image_volume_names:
        return {}

    def without_image_mounts(container: Json) -> Json:
        mounts = trees.list_at(container, "volumeMounts")
        other_mounts = [mount for mount in mounts if mount.get("name") not in image_volume_names]
        edited = trees.without(container, "volumeMounts")
        if other_mounts:
            edited["volumeMounts"] = other_mounts
        return edited

    changes: Json = {}
    for list_name in CONTAINER_LISTS:
        if spec.get(list_name):
            changes[list_name] = [without_image_mounts(container) for container in spec[list_name]]
    changes["volumes"] = [volume for volume in volumes if "image" not in volume] or None
    return changes


EDITS: Final[Mapping[str, tuple[str, Edit]]] = {
    "foreign_data_source": ("core.v1.PersistentVolumeClaimSpec", _drop_foreign_data_source),
    "image_volumes": ("core.v1.PodSpec", _drop_image_volumes),
    "lone_stop_signal": ("core.v1.Container", _drop_lone_stop_signal),
    "pod_generation": ("core.v1.Pod", _drop_pod_generation),
    "proc_mount": ("core.v1.SecurityContext", _reset_proc_mount),
    "restart_policy": ("core.v1.PodSpec", _drop_restart_policies),
}
"""Each edit, and the type that it applies to."""
