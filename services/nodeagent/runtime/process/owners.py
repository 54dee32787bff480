"""Gives the files of a rootless container's image and PVs the owners that the container expects.

A rootless cluster has a user namespace in which the user who started it is UID 0. A container that
does not run as root is then of one of two kinds:

- With *real IDs*, it runs as one of that user's subordinate IDs (/etc/subuid). Each file must have
  the owner that it would have in a cluster of root.
- Otherwise it runs as that user, and only sees another UID. That user must own every file.

For example, a container runs as UID 999. With real IDs, its data must belong to UID 999 of the
namespace. Without them, it must belong to UID 0, which the container sees as 999.

Images and PVs outlive a container, and the next one may be of the other kind: after an upgrade from
version 0.2.0, when `--images` or the subordinate IDs change, or when root restores the cluster
with `up --from`. `adapt_owners` then converts their files, before the container starts.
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
    """Return whether a container with these mounts can get real IDs. Raises StartError.

    It cannot if it mounts a host path that belongs to the cluster's user (UID 0 here) and is not
    world-writable, because a subordinate ID could not write there.
    """
    try:
        host_path_stats = [os.stat(mount.source) for mount in mounts if mount.is_on_host]
    except OSError as error:
        raise StartError("CreateContainerError", f"hostPath: {error}") from error
    return not any(info.st_uid == 0 and not info.st_mode & stat.S_IWOTH for info in host_path_stats)


async def adapt_owners(
    spec: Spec, mounts: Sequence[BoundMount], store: Store, locks: ExitStack
) -> Spec:
    """Give the PVs and the image the right owners, and return the spec to start the container with.

    PVs are converted in place. Image layers are replaced in the spec by converted copies, which
    stay locked until `locks` is closed. Raises StartError.
    """
    user = Ids(user_namespace.nearest_uid(spec.uid or 0), user_namespace.nearest_gid(spec.gid or 0))
    if user.uid == 0:  # root may use the files of every user
        return spec
    is_host_root = spec.mode.is_host_root
    wants_real_ids = is_host_root or (spec.real_ids and user_namespace.has_subordinate_ids())
    layers = [Path(layer) for layer in spec.layers]
    # A cluster that runs as the host's root always uses the layers as they are. Otherwise, a
    # layer's name tells whether its files have kept their owners, as real IDs require.
    needs_copy = bool(layers) and not is_host_root and has_owners(layers[0].name) != wants_real_ids
    old_owner = ROOT if wants_real_ids else user
    new_owner = user if wants_real_ids else ROOT
    try:
        volumes = {Path(mount.provisioned) for mount in mounts if mount.provisioned}
        mismatched = [
            volume
            for volume in volumes
            if _needs_conversion(volume, is_host_root=is_host_root, wants_real_ids=wants_real_ids)
        ]
        for volume in sorted(mismatched):
            await in_thread(container_files.run_as_root, "convert", volume, *old_owner, *new_owner)
        if needs_copy:
            from pybernetes.engine.images.layers import ensure_copy  # rarely needed

            layers = [await ensure_copy(store, layer.name, new_owner, locks) for layer in layers]
    except (OSError, ImageError) as error:
        text = f"cannot give the files of the image and the volumes to the user: {error}"
        raise StartError("CreateContainerError", text) from error
    return spec._replace(layers=[str(layer) for layer in layers])


def _needs_conversion(volume: Path, *, is_host_root: bool, wants_real_ids: bool) -> bool:
    """Whether a PV's files have the owners for the other kind of container."""
    if is_host_root:
        # Root converts only a PV that is marked as having all its files owned by one user.
        return volume_owners.has_one_owner(volume)
    has_real_ids = volume_owners.has_real_ids(volume)
    if has_real_ids is None:
        return False  # its file system cannot tell, so it is left as it is
    return has_real_ids != wants_real_ids
