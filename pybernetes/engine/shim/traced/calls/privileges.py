"""Emulates the system calls for capabilities, secure bits and no_new_privs.

The kernel's structures split the 64-bit mask of a set of capabilities in two halves.

Source: capget(2), prctl(2); Linux, security/commoncap.c.
"""

import errno
import struct

from pybernetes.linux import prctl
from pybernetes.linux.capabilities import SETPCAP

from ..actions import Action, failure
from ..credentials import CAPABILITY_COUNT, HALF_SET_BITS, SECBIT_KEEP_CAPS, join_halves
from ..thread import Handler, Thread, as_int, as_unsigned

HEADER = struct.Struct("Ii")
"""The first argument of capget and capset: a version and a TID."""
HALF_SETS = struct.Struct("III")
"""Half of the effective, the permitted and the inheritable set. The low halves come first."""
DATA_BYTES_BY_VERSION = {
    0x19980330: HALF_SETS.size,
    0x20071026: 2 * HALF_SETS.size,
    0x20080522: 2 * HALF_SETS.size,
}

PR_GET_KEEPCAPS = 7
PR_GET_SECUREBITS = 27
PR_GET_NO_NEW_PRIVS = 39
PR_CAP_AMBIENT = 47

PR_CAP_AMBIENT_IS_SET = 1
PR_CAP_AMBIENT_RAISE = 2
PR_CAP_AMBIENT_LOWER = 3
PR_CAP_AMBIENT_CLEAR_ALL = 4


def _capget(thread: Thread) -> Action:
    header_address, data_address = thread.arguments[:2]
    version, tid = HEADER.unpack(thread.read(header_address, HEADER.size))
    target_thread = thread.all_threads.get(tid or thread.tid)
    if version not in DATA_BYTES_BY_VERSION or not data_address or target_thread is None:
        return None  # the program probes the version, or asks about a process of the host
    credentials = target_thread.credentials
    sets = (credentials.effective, credentials.permitted, credentials.inheritable)
    low_halves = [as_unsigned(mask) for mask in sets]
    high_halves = [mask >> HALF_SET_BITS for mask in sets]
    data = HALF_SETS.pack(*low_halves) + HALF_SETS.pack(*high_halves)
    thread.write(data_address, data[: DATA_BYTES_BY_VERSION[version]])
    return 0


def _capset(thread: Thread) -> Action:
    header_address, data_address = thread.arguments[:2]
    version, tid = HEADER.unpack(thread.read(header_address, HEADER.size))
    if version not in DATA_BYTES_BY_VERSION or tid not in (0, thread.tid):
        return None  # the kernel refuses the call
    data = thread.read(data_address, DATA_BYTES_BY_VERSION[version])
    low_halves, high_halves = HALF_SETS.iter_unpack(data.ljust(2 * HALF_SETS.size, b"\0"))
    effective, permitted, inheritable = map(join_halves, low_halves, high_halves)

    old = thread.credentials
    may_become_inheritable = old.bounding if old.has(SETPCAP) else old.bounding & old.permitted
    is_allowed = (
        _is_subset(permitted, old.permitted)
        and _is_subset(effective, permitted)
        and _is_subset(inheritable, old.inheritable | may_become_inheritable)
    )
    if not is_allowed:
        return -errno.EPERM
    thread.credentials = old._replace(
        effective=effective,
        permitted=permitted,
        inheritable=inheritable,
        ambient=old.ambient & permitted & inheritable,
    )
    return 0


def _prctl(thread: Thread) -> Action:
    option = as_int(thread.arguments[0])
    value = thread.arguments[1]
    credentials = thread.credentials
    if option == prctl.CAPBSET_READ:
        return int(_is_subset(_mask_of(value), credentials.bounding))
    if option == PR_GET_KEEPCAPS:
        return int(_is_subset(SECBIT_KEEP_CAPS, credentials.secure_bits))
    if option == PR_GET_SECUREBITS:
        return credentials.secure_bits
    if option == PR_GET_NO_NEW_PRIVS:
        return int(credentials.no_new_privileges)
    if option == PR_CAP_AMBIENT:
        return _prctl_ambient(thread, operation=value, capability=thread.arguments[2])
    if option == prctl.SET_DUMPABLE:  # ignored, or the tracer could no longer read the process
        return 0
    return _prctl_change(thread, option, value)


def _prctl_change(thread: Thread, option: int, value: int) -> Action:
    """Handle the options that change credentials, and leave all others to the kernel."""
    old = thread.credentials
    if option in (prctl.CAPBSET_DROP, prctl.SET_SECUREBITS) and not old.has(SETPCAP):
        return -errno.EPERM
    if option == prctl.CAPBSET_DROP:
        thread.credentials = old._replace(bounding=old.bounding & ~_mask_of(value))
    elif option == prctl.SET_SECUREBITS:
        thread.credentials = old._replace(secure_bits=value)
    elif option == prctl.SET_KEEPCAPS and value:
        thread.credentials = old._replace(secure_bits=old.secure_bits | SECBIT_KEEP_CAPS)
    elif option == prctl.SET_KEEPCAPS:
        thread.credentials = old._replace(secure_bits=old.secure_bits & ~SECBIT_KEEP_CAPS)
    elif option == prctl.SET_NO_NEW_PRIVS and value == 1:
        thread.credentials = old._replace(no_new_privileges=True)
    else:
        return None
    return 0


def _prctl_ambient(thread: Thread, *, operation: int, capability: int) -> Action:
    old = thread.credentials
    mask = _mask_of(capability)
    if operation == PR_CAP_AMBIENT_IS_SET:
        return int(_is_subset(mask, old.ambient))
    if operation == PR_CAP_AMBIENT_RAISE:
        if not _is_subset(mask, old.permitted & old.inheritable):
            return -errno.EPERM
        ambient = old.ambient | mask
    elif operation == PR_CAP_AMBIENT_LOWER:
        ambient = old.ambient & ~mask
    elif operation == PR_CAP_AMBIENT_CLEAR_ALL:
        ambient = 0
    else:
        return None
    thread.credentials = old._replace(ambient=ambient)
    return 0


def _mask_of(capability: int) -> int:
    """Return the set with only this capability. Raises OSError for an unknown number."""
    if not 0 <= capability < CAPABILITY_COUNT:
        raise failure(errno.EINVAL)
    return 1 << capability


def _is_subset(mask: int, superset: int) -> bool:
    return not mask & ~superset


HANDLERS: dict[str, Handler] = {
    "capget": _capget,
    "capset": _capset,
    "prctl": _prctl,
}
