"""Checks whether the host gives this user subordinate IDs, also from inside a user namespace."""

import shutil
from typing import Final

from pybernetes.formats import subordinate_ids
from pybernetes.linux import users
from pybernetes.machinery.host_restrictions import Restriction

from . import user_namespace

ID_FILES: Final = (users.SUBUID, users.SUBGID)
FIRST_ID: Final = 100_000
ID_COUNT: Final = 65_536
"""The default start and size of a subordinate ID range, as useradd(8) assigns them."""


def subordinate_id_restriction() -> Restriction | None:
    """Return why the programs of a rootless cluster's images cannot switch users."""
    user = user_namespace.host_ids()
    if user.uid == 0:
        return None
    for file in ID_FILES:
        if not users.subordinate_ids(file, user):
            return _invalid_range(file, user.uid) or _missing_range()
    if not all(shutil.which(program) for program in ("newuidmap", "newgidmap")):
        is_debian = shutil.which("apt-get") is not None
        return Restriction(
            "newuidmap is not installed, so images cannot switch users",
            "sudo apt-get install uidmap" if is_debian else "install the package with newuidmap",
        )
    return None


def _invalid_range(file: str, uid: int) -> Restriction | None:
    text = users.read_subordinate_file(file)
    ignored = subordinate_ids.first_ignored_line(text, users.names_of(uid))
    if ignored is None:
        return None
    number, line = ignored
    return Restriction(
        f"line {number} of {file} is not valid ({line!a}), so images cannot switch users",
        "change it to USER:FIRST:COUNT, without spaces or a carriage return",
    )


def _missing_range() -> Restriction:
    texts = map(users.read_subordinate_file, ID_FILES)
    first = max(FIRST_ID, *map(subordinate_ids.first_free_id, texts))
    ids = f"{first}-{first + ID_COUNT - 1}"
    return Restriction(
        "this user has no range in /etc/subuid and /etc/subgid, so images cannot switch users",
        f'sudo usermod --add-subuids {ids} --add-subgids {ids} "$(id -un)"',
    )
