"""Warns of file owners that an image build cannot keep, because its user namespace lacks their IDs.

A file whose UID or GID is too high gets the namespace's last (highest) ID instead. Rootless pods
map IDs in the same way, so they do not notice. But an image that is exported as an archive takes
the wrong owner to other machines.
"""

import os
from collections.abc import Iterator

from pybernetes.linux import users
from pybernetes.linux.users import Ids

from ..host.owner_keeping import OwnerKeeping
from ..images.file_trees import FileTree, image_tree
from ..images.store import StoredImage, UnpackingStore
from .progress import Progress

ADVICE = "build as root, or widen your ranges in /etc/subuid and /etc/subgid"


def warn_of_lost_ids(highest: Ids, owners: OwnerKeeping, progress: Progress) -> None:
    """Warn if the highest UID or GID that a step gives to a file is out of range."""
    last = _last_ids(owners)
    if last is None:
        return
    for kind, wanted_id, last_id in zip(("UID", "GID"), highest, last, strict=True):
        if wanted_id > last_id:
            progress.show_once(
                f"warning: {kind} {wanted_id} is above this user's IDs, so its files get"
                f" {last_id}; {ADVICE}"
            )


def warn_of_stand_in_ids(image: StoredImage, store: UnpackingStore, progress: Progress) -> None:
    """Warn if an image has a file with the last ID; this may be slow.

    That ID may have replaced a higher one. For a file that comes from a base image, a RUN or a
    cached step, there is no way to tell, because the intended ID is no longer known.
    """
    last = _last_ids(store.owners)
    if last is None:
        return
    tree = image_tree([store.layer(name) for name in image.layers], store.owners)
    for path, owner in _file_owners(tree, directory=""):
        if owner.uid == last.uid or owner.gid == last.gid:
            progress.warn(
                f"the archive gives {path} the owner {owner.uid}:{owner.gid}, because this user's"
                f" last ID replaces every higher one; {ADVICE}"
            )
            return


def _last_ids(owners: OwnerKeeping) -> Ids | None:
    """Return the highest IDs that files can have; None if they can have all."""
    last = users.last_ids()
    # If owners are only recorded, instead of being set with chown, every ID is possible.
    if owners.are_recorded or min(last) == users.ID_MAX:
        return None
    return last


def _file_owners(tree: FileTree, directory: str) -> Iterator[tuple[str, Ids]]:
    for name, node in sorted(tree.children(directory).items()):
        path = f"{directory}/{name}"
        status = os.lstat(node.host_path)
        yield path, Ids(status.st_uid, status.st_gid)
        if node.is_directory:
            yield from _file_owners(tree, path)
