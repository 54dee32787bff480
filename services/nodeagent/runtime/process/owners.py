"""Makes a rootless container's image and PVs match the way in which it gets its user.

A container with real IDs runs as a subordinate ID, and expects files to have their own owners. Any
other container runs as the cluster's user under another name, and expects that user to own
everything. Images and PVs last longer than that choice, which changes with an upgrade from version
0.2.0, with `--full`, and with the user's subordinate IDs, and when `up --from` gives them to root.
"""

import os
import stat
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.host import container_files, user_namespace, volume_owners
from pybernetes.engine.images.store import Store, has_owners
from pybernetes.engine.spec import Spec
from pybernetes.linux.users import Ids
from pybernetes.uninterrupted import in_thread

from ..protocol import BoundMount, StartError

ROOT = Ids(0, 0)


def can_use_real_ids(mounts: Sequence[BoundMount]) -> bool:
    """Return whether a container gets real IDs: not if that would lock it out of the user's files.

    Raises StartError.
    """
    try:
        on_host = [os.stat(each.source) for each in mounts if each.is_on_host]
    except OSError as error:
        raise StartError("CreateContainerError", f"hostPath: {error}") from error
    return not any(each.st_uid == 0 and not each.st_mode & stat.S_IWOTH for each in on_host)


async def adapted(spec: Spec, mounts: Sequence[BoundMount], store: Store, locks: ExitStack) -> Spec:
    """Convert the PVs that do not match, and replace such an image's layers with copies.

    The copies stay locked until `locks` is closed. Raises StartError.
    """
    user = Ids(user_namespace.nearest_uid(spec.uid or 0), user_namespace.nearest_gid(spec.gid or 0))
    if user.uid == 0:  # root may use the files of every user
        return spec
    is_root = spec.mode.is_host_root
    is_real = is_root or (spec.real_ids and user_namespace.has_subordinate_ids())
    layers = [Path(each) for each in spec.layers]
    needs_copy = bool(layers) and not is_root and has_owners(layers[0].name) != is_real
    try:
        volumes = {Path(each.provisioned) for each in mounts if each.provisioned}
        if is_root:
            volumes = set(filter(volume_owners.has_one_owner, volumes))
        else:
            volumes = {it for it in volumes if volume_owners.has_real_ids(it) is (not is_real)}
        old, new = (ROOT, user) if is_real else (user, ROOT)
        for volume in sorted(volumes):
            await in_thread(container_files.run_as_root, "convert", volume, *old, *new)
        if needs_copy:
            from pybernetes.engine.images.layers import ensure_copy  # rarely needed

            layers = [await ensure_copy(store, each.name, new, locks) for each in layers]
    except (OSError, ImageError) as error:
        text = f"cannot give the files of the image and the volumes to the user: {error}"
        raise StartError("CreateContainerError", text) from error
    return spec._replace(layers=[str(each) for each in layers])
