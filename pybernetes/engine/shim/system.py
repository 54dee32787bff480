"""System calls that Python lacks, with errors that name the failed operation."""

import _thread
import ctypes
import errno
import os
import time

from .types import Mounted

CLONE_NEWNS, CLONE_NEWCGROUP, CLONE_NEWUTS = 0x00020000, 0x02000000, 0x04000000
CLONE_NEWIPC, CLONE_NEWUSER, CLONE_NEWPID = 0x08000000, 0x10000000, 0x20000000
CLONE_NEWNET = 0x40000000
MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC = 1, 2, 4, 8
MS_REMOUNT, MS_BIND, MS_REC, MS_PRIVATE, MS_SLAVE = 32, 4096, 16384, 1 << 18, 1 << 19
MNT_DETACH = 2
PR_SET_PDEATHSIG = 1
SYS_PIVOT_ROOT = {"x86_64": 155, "aarch64": 41, "riscv64": 41, "ppc64le": 203, "s390x": 217}
SYS_OPEN_TREE, SYS_MOVE_MOUNT, SYS_PIDFD_OPEN, SYS_MOUNT_SETATTR = 428, 429, 434, 442
"""Syscall numbers, the same on all architectures; mount_setattr needs Linux 5.12."""
OPEN_TREE_CLONE, AT_RECURSIVE, AT_EMPTY_PATH, AT_FDCWD = 1, 0x8000, 0x1000, -100
MOVE_MOUNT_F_EMPTY_PATH, MOUNT_ATTR_IDMAP = 4, 1 << 20
POLL_INTERVAL_S = 0.2

libc = ctypes.CDLL(None, use_errno=True)
libc.syscall.restype = ctypes.c_long


class StartError(Exception):
    """The container cannot be started; the message gives the reason."""


class MountAttributes(ctypes.Structure):
    """The argument of mount_setattr (struct mount_attr)."""

    _fields_ = tuple((name, ctypes.c_uint64) for name in ("set", "clear", "propagation", "users"))


def call(name: str, *arguments: object) -> int:
    """Call the C library; raise OSError when it fails."""
    result: int = getattr(libc, name)(*arguments)
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")
    return result


def exit_descriptor(pid: int) -> int:
    """Return a descriptor that is readable once a process exits. Raises OSError.

    Without pidfds, as in gVisor, it is a pipe to which a thread writes.
    """
    try:
        return call("syscall", SYS_PIDFD_OPEN, pid, 0)
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.EPERM):
            raise
    os.stat(f"/proc/{pid}")
    read_end, write_end = os.pipe()

    def watch() -> None:
        try:
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        except ChildProcessError:  # only a parent is notified
            while os.path.exists(f"/proc/{pid}"):
                time.sleep(POLL_INTERVAL_S)
        os.write(write_end, b".")

    _thread.start_new_thread(watch, ())  # importing `threading` would cost every shim memory
    return read_end


def unshare_mounts(other_kinds: int = 0) -> None:
    """Enter a new mount namespace, and other kinds of namespaces. Raises OSError."""
    os.stat("/proc/self/ns/mnt")  # old gVisor has none, and reports success without making one
    call("unshare", CLONE_NEWNS | other_kinds)


def mount(
    source: str | None, target: str, kind: str | None, flags: int = 0, data: str = ""
) -> None:
    """Wrap the mount system call. Raises StartError."""
    try:
        call(
            "mount",
            os.fsencode(source) if source else None,
            os.fsencode(target),
            kind.encode() if kind else None,
            ctypes.c_ulong(flags),
            os.fsencode(data) or None,
        )
    except OSError as error:
        raise StartError(
            f"mounting {kind or source} on {target}: {os.strerror(error.errno or 0)}"
        ) from error


def read_mounts() -> list[Mounted]:
    """Return (path, type, options) of every mount in this namespace."""
    mounts = []
    with open("/proc/self/mountinfo", "rb") as file:
        for line in file:
            left, _, right = line.partition(b" - ")
            path, (kind, _, options) = left.split(b" ")[4], right.rstrip().split(b" ")
            if b"\\" in path:  # separator characters are escaped as octal
                path = path.decode("unicode_escape").encode("latin-1")
            mounts.append((os.fsdecode(path), kind.decode(), options.decode()))
    return mounts


def copy_mount(
    path: str,
    attributes: int = 0,
    *,
    top: int = 0,
    deep: bool = True,
    propagation: int = MS_PRIVATE,
    users: int = 0,
) -> int:
    """Clone a path as a detached mount, including submounts if `deep`.

    `attributes` (MS_RDONLY to MS_NOEXEC) apply to the whole tree, `top` only to its top mount. If
    `users` is a user namespace descriptor, the mount is ID-mapped so that files keep their IDs
    there.
    """
    depth = AT_RECURSIVE if deep else 0
    try:
        tree = call(
            "syscall",
            SYS_OPEN_TREE,
            AT_FDCWD,
            os.fsencode(path),
            OPEN_TREE_CLONE | os.O_CLOEXEC | depth,
        )
        attributes |= MOUNT_ATTR_IDMAP if users else 0
        change_mount(tree, depth, set=attributes, propagation=propagation, users=users)
        if top:
            change_mount(tree, 0, set=top)
    except OSError as error:
        raise StartError(f"mounting {path}: {os.strerror(error.errno or 0)}") from error
    return tree


def change_mount(tree: int, depth: int, **changes: int) -> None:
    """Set the attributes of a detached mount; recursively with AT_RECURSIVE."""
    attributes = MountAttributes(**changes)
    pointer, size = ctypes.byref(attributes), ctypes.sizeof(attributes)
    call("syscall", SYS_MOUNT_SETATTR, tree, b"", AT_EMPTY_PATH | depth, pointer, size)


def put_mount(tree: int, target: str) -> None:
    """Attach a mount returned by `copy_mount`, and close its descriptor."""
    try:
        path = os.fsencode(target)
        call("syscall", SYS_MOVE_MOUNT, tree, b"", AT_FDCWD, path, MOVE_MOUNT_F_EMPTY_PATH)
    except OSError as error:
        raise StartError(f"mounting on {target}: {os.strerror(error.errno or 0)}") from error
    os.close(tree)


def set_owner(uid: int) -> None:
    """Set the file system UID and GID, which own new files and determine access."""
    libc.setfsgid(uid)
    libc.setfsuid(uid)


def pivot_root(root: str) -> int:
    """Pivot into a mounted directory; return a descriptor of the still mounted old root."""
    number = SYS_PIVOT_ROOT.get(os.uname().machine)
    if number is None:
        raise StartError(f"the process runtime does not support architecture {os.uname().machine}")
    old = os.open("/", os.O_PATH | os.O_DIRECTORY)
    os.chdir(root)
    call("syscall", number, b".", b".")
    os.chdir("/")
    return old
