"""The PVCs that a pod uses: those it names, and those of its generic ephemeral volumes.

Source: Kubernetes pkg/controller/volume/common/common.go (PodPVCIndexFunc).
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.rules import volumes


def claim_keys(pod: Pod) -> Iterator[str]:
    """Yield namespace/name of every PVC that a pod uses."""
    for volume in pod.spec.volumes:
        if name := volumes.claim_name(pod, volume):
            yield f"{pod.metadata.namespace}/{name}"
