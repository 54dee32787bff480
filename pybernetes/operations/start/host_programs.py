"""Warns about pods that cannot start after a cluster changes to `--images always`.

The process runtime can run a container without its image, by running the command as a program of
the host. With `--images always` it no longer does, so such a container needs its image.
"""

import asyncio
import sys
from collections.abc import Iterable, Iterator

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client import KubeconfigError, connect
from pybernetes.cluster import hints
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.engine.core.references import parse
from pybernetes.engine.images.store import Store
from pybernetes.machinery.errors import ApiError

NAMED_MAX = 10


def warn_about_missing_images(spec: ClusterSpec, images_before: str) -> None:
    """Warn on stderr about pods whose images are missing. `images_before` is the old `--images`."""
    try:
        pods = asyncio.run(_pods_of_process_runtime(spec))
    except (ApiError, KubeconfigError) as error:
        print(f"Warning: cannot check that all pods have their images: {error}", file=sys.stderr)
        return
    missing = sorted(set(_describe_missing_images(pods, Store(spec.image_store))))
    if not missing:
        return
    more = [f"and {len(missing) - NAMED_MAX} more"] if len(missing) > NAMED_MAX else []
    print(
        "Warning: pods now run from their images (--images always). These ran this machine's"
        " programs, and do not start until their images are pulled or loaded:",
        *(f"  {line}" for line in (*missing[:NAMED_MAX], *more)),
        hints.for_cluster(
            "On each machine, run `pybernetes load IMAGE`, or go back with `pybernetes down`, then"
            f" `pybernetes up --images {images_before}`.",
            spec.data_dir,
        ),
        sep="\n",
        file=sys.stderr,
    )


async def _pods_of_process_runtime(spec: ClusterSpec) -> list[Pod]:
    process_pods: list[Pod] = []
    async with connect(spec.kubeconfig) as client:
        for name in map(spec.node_name, range(1, spec.nodes + 1)):
            runtime = (await client.get(Node, name)).status.node_info.container_runtime_version
            if runtime.startswith("process://"):
                pods = await client.list(Pod, field_selector=f"spec.nodeName={name}")
                process_pods += pods.items
    return process_pods


def _describe_missing_images(pods: Iterable[Pod], store: Store) -> Iterator[str]:
    for pod in pods:
        if pod.status.phase in ("Succeeded", "Failed"):
            continue
        for container in (*pod.spec.init_containers, *pod.spec.containers):
            if container.command and not _has_image(store, container.image):
                yield f"{pod.metadata.namespace}/{pod.metadata.name}: {container.image!r}"


def _has_image(store: Store, image: str) -> bool:
    try:
        return store.find(str(parse(image))) is not None
    except ValueError:  # an invalid image name, which did no harm while images were not used
        return False
