"""A thread's users, groups and capabilities, and the kernel's rules for them.

They exist only in the tracer: for the kernel, every process is the node's user.
Source: credentials(7), capabilities(7), path_resolution(7).
"""

import os
import stat
import struct
from typing import NamedTuple, Self

from pybernetes.linux.capabilities import DAC_OVERRIDE, DAC_READ_SEARCH, FOWNER
from pybernetes.linux.ownership_records import Ownership

CAPABILITY_COUNT = 41
ALL = (1 << CAPABILITY_COUNT) - 1
FOR_FILES = 0x1_0800_021F
"""The capabilities that follow the file system UID."""
NO_ROOT, NO_FIXUP, KEEP_CAPABILITIES = 1, 4, 16
"""Secure bits."""
FILE_CAPABILITIES = struct.Struct("<5I")
"""Flags, the low words of the permitted and the inheritable set, and their high words."""


class Ids(NamedTuple):
    """The UIDs or the GIDs of a thread."""

    real: int = 0
    effective: int = 0
    saved: int = 0
    files: int = 0


class Credentials(NamedTuple):
    """By default, those of root. Sets of capabilities are bit masks."""

    uids: Ids = Ids()
    gids: Ids = Ids()
    groups: tuple[int, ...] = ()
    effective: int = ALL
    permitted: int = ALL
    inheritable: int = 0
    bounding: int = ALL
    ambient: int = 0
    secure_bits: int = 0
    no_new_privileges: bool = False

    def has(self, capability: int) -> bool:
        """Return whether a capability is effective."""
        return bool(self.effective >> capability & 1)

    def is_member(self, gid: int) -> bool:
        """Return whether it has a group's access to files."""
        return gid == self.gids.files or gid in self.groups

    def owns(self, file: Ownership) -> bool:
        """Return whether it has the rights of a file's owner."""
        return file.uid == self.uids.files or self.has(FOWNER)

    def allows(self, file: Ownership, wanted: int) -> bool:
        """Return whether it may use a file; `wanted` has the bits of access(2)."""
        shift = 6 if file.uid == self.uids.files else 3 if self.is_member(file.gid) else 0
        if file.mode >> shift & wanted == wanted:
            return True
        executes = wanted & os.X_OK and not stat.S_ISDIR(file.mode)
        if self.has(DAC_READ_SEARCH) and not (executes or wanted & os.W_OK):
            return True
        return self.has(DAC_OVERRIDE) and not (executes and not file.mode & 0o111)

    def as_real_user(self) -> Self:
        """Return what access(2) checks."""
        return self._replace(
            uids=self.uids._replace(files=self.uids.real),
            gids=self.gids._replace(files=self.gids.real),
            effective=0 if self.uids.real else self.permitted,
        )

    def with_uids(self, new: Ids) -> Self:
        """Change the UIDs, and with them the capabilities."""
        old, effective, permitted, ambient = self.uids, self.effective, self.permitted, self.ambient
        if self.secure_bits & NO_FIXUP:
            return self._replace(uids=new)
        if 0 in old[:3] and 0 not in new[:3]:
            ambient = 0
            if not self.secure_bits & KEEP_CAPABILITIES:
                effective = permitted = 0
        if bool(old.effective) != bool(new.effective):
            effective = 0 if new.effective else permitted
        elif bool(old.files) != bool(new.files):
            effective = effective & ~FOR_FILES | (0 if new.files else permitted & FOR_FILES)
        return self._replace(uids=new, effective=effective, permitted=permitted, ambient=ambient)

    def after_exec(self, program: Ownership, attribute: bytes) -> Self | None:
        """Return those of a program with this `security.capability`; None if it is refused."""
        flags, *words = FILE_CAPABILITIES.unpack_from(
            attribute.ljust(FILE_CAPABILITIES.size, b"\0")
        )
        forced, allowed = (words[0] | words[2] << 32) & ALL, words[1] | words[3] << 32
        permitted, is_effective = forced & self.bounding | allowed & self.inheritable, flags & 1
        if is_effective and forced & ~permitted:
            return None
        mode = 0 if self.no_new_privileges else program.mode
        uid = program.uid if mode & stat.S_ISUID else self.uids.effective
        gid = program.gid if mode & stat.S_ISGID and mode & stat.S_IXGRP else self.gids.effective
        is_root = self.uids.real == 0 or (uid == 0 and not attribute)
        if is_root and not self.secure_bits & NO_ROOT:
            permitted, is_effective = self.bounding | self.inheritable, is_effective or uid == 0
        is_raised = attribute or (uid, gid) != (self.uids.effective, self.gids.effective)
        ambient = 0 if is_raised else self.ambient
        permitted = permitted & (self.permitted if self.no_new_privileges else ALL) | ambient
        return self._replace(
            uids=Ids(self.uids.real, uid, uid, uid),
            gids=Ids(self.gids.real, gid, gid, gid),
            effective=permitted if is_effective else ambient,
            permitted=permitted,
            ambient=ambient,
            secure_bits=self.secure_bits & ~KEEP_CAPABILITIES,
        )
