"""A thread's users, groups and capabilities, and the kernel's rules for them.

These credentials exist only in the tracer. A set of capabilities is a bit mask.

Source: credentials(7), capabilities(7), path_resolution(7); Linux, security/commoncap.c.
"""

import os
import stat
import struct
from typing import NamedTuple, Self

from pybernetes.linux.capabilities import DAC_OVERRIDE, DAC_READ_SEARCH, FOWNER
from pybernetes.linux.ownership_records import EXECUTE_BITS, Ownership

CAPABILITY_COUNT = 41
ALL_CAPABILITIES = (1 << CAPABILITY_COUNT) - 1
FILE_SYSTEM_CAPABILITIES = 0x1_0800_021F
"""CAP_FS_SET: the capabilities that follow the file system UID, such as CHOWN and FOWNER."""
HALF_SET_BITS = 32
"""The kernel's structures split each set into a low and a high half."""

SECBIT_NOROOT = 1
SECBIT_NO_SETUID_FIXUP = 4
SECBIT_KEEP_CAPS = 16

VFS_CAP_DATA = struct.Struct("<5I")
VFS_CAP_FLAGS_EFFECTIVE = 1

# Where a mode has the permissions of each class of users
OWNER_SHIFT = 6
GROUP_SHIFT = 3


def join_halves(low: int, high: int) -> int:
    """Join two 32-bit halves into a set of capabilities, and drop the undefined bits."""
    return (low | high << HALF_SET_BITS) & ALL_CAPABILITIES


class FileCapabilities(NamedTuple):
    """The capabilities that `setcap` has given to a program."""

    permitted: int
    inheritable: int
    is_effective: bool

    @classmethod
    def parse(cls, attribute: bytes) -> Self:
        """Parse the value of `security.capability`. Its first revision has no high halves."""
        words = VFS_CAP_DATA.unpack_from(attribute.ljust(VFS_CAP_DATA.size, b"\0"))
        flags, permitted_low, inheritable_low, permitted_high, inheritable_high = words
        return cls(
            permitted=join_halves(permitted_low, permitted_high),
            inheritable=join_halves(inheritable_low, inheritable_high),
            is_effective=bool(flags & VFS_CAP_FLAGS_EFFECTIVE),
        )


class ProgramPrivileges(NamedTuple):
    """What a program's file grants to the thread that executes it; by default, nothing."""

    setuid: int | None = None
    setgid: int | None = None
    capabilities: FileCapabilities | None = None

    @classmethod
    def of_file(cls, ownership: Ownership, capability_attribute: bytes) -> Self:
        capabilities = None
        if capability_attribute:
            capabilities = FileCapabilities.parse(capability_attribute)
        # The kernel ignores the setgid bit unless the group may execute the file.
        is_setgid = ownership.mode & stat.S_ISGID and ownership.mode & stat.S_IXGRP
        return cls(
            setuid=ownership.uid if ownership.mode & stat.S_ISUID else None,
            setgid=ownership.gid if is_setgid else None,
            capabilities=capabilities,
        )


class ThreadIds(NamedTuple):
    """The four UIDs, or the four GIDs, of a thread."""

    real: int = 0
    effective: int = 0
    saved: int = 0
    file_system: int = 0

    @property
    def held(self) -> tuple[int, int, int]:
        """The real, effective and saved ID, among which a thread can switch without privileges."""
        return self.real, self.effective, self.saved


class Credentials(NamedTuple):
    """Who a thread is and what it may do. The defaults describe root."""

    uids: ThreadIds = ThreadIds()
    gids: ThreadIds = ThreadIds()
    groups: tuple[int, ...] = ()
    # The five sets of capabilities
    effective: int = ALL_CAPABILITIES
    permitted: int = ALL_CAPABILITIES
    inheritable: int = 0
    bounding: int = ALL_CAPABILITIES
    ambient: int = 0
    secure_bits: int = 0
    no_new_privileges: bool = False
    program: ProgramPrivileges = ProgramPrivileges()
    """What the running program's file grants, in case the program executes itself again."""

    def has(self, capability: int) -> bool:
        """Return whether a capability is effective."""
        return bool(self.effective >> capability & 1)

    def is_in_group(self, gid: int) -> bool:
        """Return whether the thread has a group's access to files."""
        return gid == self.gids.file_system or gid in self.groups

    def acts_as_owner(self, ownership: Ownership) -> bool:
        """Return whether the thread has the rights of a file's owner."""
        return ownership.uid == self.uids.file_system or self.has(FOWNER)

    def may_access(self, ownership: Ownership, access: int) -> bool:
        """Return whether the thread may use a file; `access` combines R_OK, W_OK and X_OK."""
        if ownership.uid == self.uids.file_system:
            granted = ownership.mode >> OWNER_SHIFT
        elif self.is_in_group(ownership.gid):
            granted = ownership.mode >> GROUP_SHIFT
        else:
            granted = ownership.mode
        if granted & access == access:
            return True
        if access & os.X_OK and not stat.S_ISDIR(ownership.mode):
            # Not even root executes a file that nobody may execute.
            return self.has(DAC_OVERRIDE) and bool(ownership.mode & EXECUTE_BITS)
        if access & os.W_OK:
            return self.has(DAC_OVERRIDE)
        return self.has(DAC_READ_SEARCH) or self.has(DAC_OVERRIDE)

    def as_real_user(self) -> Self:
        """Return the credentials that access(2) checks."""
        return self._replace(
            uids=self.uids._replace(file_system=self.uids.real),
            gids=self.gids._replace(file_system=self.gids.real),
            effective=self.permitted if self.uids.real == 0 else 0,
        )

    def with_gids(self, new: ThreadIds) -> Self:
        return self._replace(gids=new)

    def with_uids(self, new: ThreadIds) -> Self:
        """Return the credentials with other UIDs. Capabilities come and go with UID 0.

        Source: cap_task_fix_setuid.
        """
        if self.secure_bits & SECBIT_NO_SETUID_FIXUP:
            return self._replace(uids=new)
        old = self.uids
        effective = self.effective
        permitted = self.permitted
        ambient = self.ambient
        gives_up_root = 0 in old.held and 0 not in new.held
        if gives_up_root:
            ambient = 0
            if not self.secure_bits & SECBIT_KEEP_CAPS:
                effective = 0
                permitted = 0
        if old.effective == 0 and new.effective != 0:
            effective = 0
        elif old.effective != 0 and new.effective == 0:
            effective = permitted
        return self._replace(uids=new, effective=effective, permitted=permitted, ambient=ambient)

    def with_file_system_gid(self, gid: int) -> Self:
        return self._replace(gids=self.gids._replace(file_system=gid))

    def with_file_system_uid(self, uid: int) -> Self:
        """Return the credentials after setfsuid. Capabilities for files come and go with UID 0."""
        effective = self.effective
        if not self.secure_bits & SECBIT_NO_SETUID_FIXUP:
            if self.uids.file_system == 0 and uid != 0:
                effective &= ~FILE_SYSTEM_CAPABILITIES
            elif self.uids.file_system != 0 and uid == 0:
                effective |= self.permitted & FILE_SYSTEM_CAPABILITIES
        return self._replace(uids=self.uids._replace(file_system=uid), effective=effective)

    def after_exec(self, program: ProgramPrivileges) -> Self | None:
        """Return the credentials with which a program starts; None if its exec fails with EPERM.

        Source: bprm_fill_uid, cap_bprm_creds_from_file.
        """
        uid = self.uids.effective
        gid = self.gids.effective
        if program.setuid is not None and not self.no_new_privileges:
            uid = program.setuid
        if program.setgid is not None and not self.no_new_privileges:
            gid = program.setgid
        changes_ids = uid != self.uids.effective or gid != self.gids.effective

        permitted = 0
        makes_permitted_effective = False
        if file_capabilities := program.capabilities:
            permitted = file_capabilities.permitted & self.bounding
            permitted |= file_capabilities.inheritable & self.inheritable
            makes_permitted_effective = file_capabilities.is_effective
            withheld = file_capabilities.permitted & ~permitted
            if makes_permitted_effective and withheld:
                # A program with the effective flag assumes that it has all its capabilities, so
                # the kernel refuses to start it with fewer.
                return None

        # A setuid-root program that also has file capabilities gets only those.
        is_root = self.uids.real == 0 or (uid == 0 and not program.capabilities)
        if is_root and not self.secure_bits & SECBIT_NOROOT:
            permitted = self.bounding | self.inheritable
            makes_permitted_effective = makes_permitted_effective or uid == 0

        would_gain_capabilities = permitted & ~self.permitted
        if self.no_new_privileges and would_gain_capabilities:
            permitted &= self.permitted
            uid = self.uids.real
            gid = self.gids.real

        ambient = 0 if program.capabilities or changes_ids else self.ambient
        permitted |= ambient
        return self._replace(
            uids=ThreadIds(real=self.uids.real, effective=uid, saved=uid, file_system=uid),
            gids=ThreadIds(real=self.gids.real, effective=gid, saved=gid, file_system=gid),
            effective=permitted if makes_permitted_effective else ambient,
            permitted=permitted,
            ambient=ambient,
            secure_bits=self.secure_bits & ~SECBIT_KEEP_CAPS,
            program=program,
        )
