"""Resolves the owner of the files that a Dockerfile step creates to a UID and a GID.

For COPY and ADD, the owner comes from --chown. For WORKDIR, it is the current USER. Source:
Dockerfile reference.
"""

from collections.abc import Callable

from pybernetes.linux.users import Ids

from ..accounts import GroupEntry, PasswdEntry, read_group, read_passwd
from ..images.file_trees import FileTree
from .core.permissions import parse_id
from .core.steps import Copy

ROOT = Ids(uid=0, gid=0)


def resolve_owner(step: Copy, image: FileTree) -> Ids | None:
    """Return the owner of a step's files; None if they keep theirs. Raises ValueError."""
    if not step.owner:
        return None
    user, _, group = step.owner.partition(":")
    owner = _resolve_user(user, step, image) if user else ROOT
    if group:
        return Ids(owner.uid, _resolve_group(group, step, image))
    return owner


def _resolve_user(user: str, step: Copy, image: FileTree) -> Ids:
    """Return the IDs of a user.

    A user name gets its primary group from /etc/passwd. A numeric UID is also used as the GID.
    """
    if user.isdigit():
        uid = parse_id(user)
        return Ids(uid, gid=uid)
    account = _find_account(user, step, image, path="/etc/passwd", read=read_passwd)
    if account is None:
        return ROOT
    return Ids(_require_in_range(account.uid), _require_in_range(account.gid))


def _resolve_group(group: str, step: Copy, image: FileTree) -> int:
    if group.isdigit():
        return parse_id(group)
    account = _find_account(group, step, image, path="/etc/group", read=read_group)
    return _require_in_range(account.gid) if account else ROOT.gid


def _find_account[Account: (PasswdEntry, GroupEntry)](
    name: str, step: Copy, image: FileTree, *, path: str, read: Callable[[str], list[Account]]
) -> Account | None:
    if step.is_linked:
        raise ValueError(f"with --link, --chown needs an ID instead of {name}")
    if file := image.follow(path):
        for account in read(file.host_path):
            if account.name == name:
                return account
    if step.is_workdir:
        return None  # the Dockerfile may add the user later
    # BuildKit differs: it silently treats an unknown name as root.
    raise ValueError(f"{name} is not in the image's {path}")


def _require_in_range(number: int) -> int:
    """Return the ID unchanged. Raises ValueError if it is not a valid UID or GID."""
    return parse_id(str(number))
