"""The `edits` of the release table: how a write loses a feature that is more than one field.

An edit returns the members that change in a part, with None for those that are removed.
Source: Kubernetes pkg/api/pod/util.go and pkg/api/persistentvolumeclaim/util.go.
"""

from collections.abc import Callable, Mapping
from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..resources.security import CONTAINER_LISTS

Edit = Callable[[Json], Json]


def dropping(field: str) -> Edit:
    """Return the edit that removes a field."""
    return lambda part: {field: None} if field in part else {}


def _pod_generation(pod: Json) -> Json:
    metadata = trees.members(pod, "metadata")
    return {"metadata": trees.without(metadata, "generation")} if "generation" in metadata else {}


def _proc_mount(context: Json) -> Json:
    return {} if context.get("procMount", "Default") == "Default" else {"procMount": "Default"}


def _lone_stop_signal(container: Json) -> Json:
    is_alone = trees.members(container, "lifecycle").keys() == {"stopSignal"}
    return {"lifecycle": None} if is_alone else {}


def _foreign_data_source(spec: Json) -> Json:
    return {"dataSourceRef": None} if trees.text(spec, "dataSourceRef.namespace") else {}


def _restart_policy(spec: Json) -> Json:
    """Only sidecars keep their restartPolicy."""
    lists = {
        key: [
            each if each.get("restartPolicy") == allowed else trees.without(each, "restartPolicy")
            for each in trees.items(spec, key)
        ]
        for key, allowed in (("initContainers", "Always"), ("containers", None))
    }
    return {key: items for key, items in lists.items() if items != trees.items(spec, key)}


def _image_volumes(spec: Json) -> Json:
    """Image volumes are removed with their mounts."""
    volumes = trees.items(spec, "volumes")
    images = {volume.get("name") for volume in volumes if "image" in volume}
    if not images:
        return {}

    def unmounted(container: Json) -> Json:
        mounts = trees.items(container, "volumeMounts")
        kept = [mount for mount in mounts if mount.get("name") not in images]
        return trees.without(container, "volumeMounts") | ({"volumeMounts": kept} if kept else {})

    lists = {key: [*map(unmounted, spec[key])] for key in CONTAINER_LISTS if spec.get(key)}
    return {**lists, "volumes": [volume for volume in volumes if "image" not in volume] or None}


EDITS: Final[Mapping[str, tuple[str, Edit]]] = {
    "foreign_data_source": ("core.v1.PersistentVolumeClaimSpec", _foreign_data_source),
    "image_volumes": ("core.v1.PodSpec", _image_volumes),
    "lone_stop_signal": ("core.v1.Container", _lone_stop_signal),
    "pod_generation": ("core.v1.Pod", _pod_generation),
    "proc_mount": ("core.v1.SecurityContext", _proc_mount),
    "restart_policy": ("core.v1.PodSpec", _restart_policy),
}
"""Each edit, and the type that it applies to."""
