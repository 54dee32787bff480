"""The pod lists of the kubelet API. Pure.

Source: kubelet, pkg/kubelet/server/server.go (getPods, getRunningPods).
"""

from collections.abc import Iterable

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.resource import Json

from ..pods.observed import Observed


def pod_list(pods: Iterable[Json]) -> Json:
    return {"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": list(pods)}


def as_list_item(pod: Pod) -> Json:
    """Return a pod as a list item, without apiVersion and kind."""
    tree: Json = msgspec.to_builtins(pod)
    return {key: value for key, value in tree.items() if key not in ("apiVersion", "kind")}


def as_running(pod: Pod, observed: Observed) -> Json | None:
    """Return a pod's running containers as the runtime reports them; None if there are none."""
    running = [
        {"name": run.name, "image": run.image, "resources": {}} for run in observed.running()
    ]
    if not running:
        return None
    meta = pod.metadata
    return {
        "metadata": {"name": meta.name, "namespace": meta.namespace, "uid": meta.uid},
        "spec": {"containers": running},
        "status": {},
    }
