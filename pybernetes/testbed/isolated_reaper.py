"""Runs an operator under test in its own mount namespace, and optionally a network namespace.

`sandbox.py` starts this script. It creates the namespaces, and then continues as `reaper.py`, which
runs the command and cleans up its descendants.

    isolated_reaper.py DIRECTORY CHANNEL PORTS [COMMAND...]

The command sees the files of DIRECTORY/files laid over the host's. If PORTS, a comma-separated
list, is not empty, the command has only a loopback interface. The parent process stays outside that
network, and gets sockets in it through the Unix socket with the descriptor CHANNEL: first a
listener for each port, and then a new TCP socket for each byte that the parent sends.

Like the reaper, it imports little, and nothing of Pybernetes.
"""

import ctypes
import os
import socket
import struct
import sys
import threading
from contextlib import suppress

CLONE_NEWNS = 0x00020000
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
MS_BIND = 1 << 12
MS_REC = 1 << 14
MS_UNBINDABLE = 1 << 17
MS_SLAVE = 1 << 19
SIOCSIFFLAGS = 0x8914
IFF_UP = 1
FIRST_PORT = "/proc/sys/net/ipv4/ip_unprivileged_port_start"

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, operation: str) -> None:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{operation}: {os.strerror(number)}")


def _mount(source: str, target: str, flags: int, kind: bytes | None = None) -> None:
    paths = os.fsencode(source), os.fsencode(target)
    _check(_libc.mount(*paths, kind, ctypes.c_ulong(flags), None), f"mount {target}")


def _unshare(kinds: int) -> None:
    """Enter new namespaces. Without the privilege for that, add a user namespace."""
    uid = os.geteuid()
    gid = os.getegid()
    if _libc.unshare(kinds) < 0:
        _check(_libc.unshare(kinds | CLONE_NEWUSER), "unshare")
        texts = {"setgroups": "deny", "uid_map": f"{uid} {uid} 1", "gid_map": f"{gid} {gid} 1"}
        for name, text in texts.items():
            with open(f"/proc/self/{name}", "wb") as file:
                file.write(text.encode())


def _bind(source: str, target: str) -> None:
    """Bind-mount `source` at `target`, which is in a tmpfs and does not exist yet."""
    if os.path.islink(source):
        os.symlink(os.readlink(source), target)
        return
    if os.path.isdir(source):
        os.mkdir(target)
    else:
        os.mknod(target)
    _mount(source, target, MS_BIND | MS_REC)


def _lay_over(files: str, view: str, directory: str) -> None:
    """Lay our files for one directory over the host's, recursively.

    `files` is the root of our files, and `view` that of the bind-mounted copy of the host's tree.
    `directory` is a path within both, and ends with a slash.
    """
    # Each of our entries is a directory that the host has too (merged), a file that the host has
    # too (replaced), or else new.
    ours = {directory + name for name in os.listdir(files + directory)}
    merged = {path for path in ours if os.path.isdir(path) and os.path.isdir(files + path)}
    replaced = {path for path in ours if os.path.isfile(path) and os.path.isfile(files + path)}
    new = ours - merged - replaced
    if new or not ours:  # an empty directory of ours is a volume, which the command may write to
        # A new entry needs a mount point, which must not be created on the host. So cover the
        # directory with a tmpfs, and bind both the host's entries and ours into that.
        _mount("tmpfs", view + directory, 0, b"tmpfs")
        names = os.listdir(directory) if os.access(directory, os.R_OK) else ()
        for path in ({directory + name for name in names} | ours) - new:
            with suppress(FileNotFoundError, PermissionError):  # just deleted, or out of reach
                _bind(path, view + path)
        for path in new:
            _bind(files + path, view + path)
    for path in replaced:
        _mount(files + path, view + path, MS_BIND)
    for path in merged:
        _lay_over(files, view, f"{path}/")


def _enter_view(directory: str) -> None:
    """Change the root to a view of the host's tree that has DIRECTORY/files laid over it."""
    cwd = os.getcwd()
    view = f"{directory}/view"
    os.makedirs(view, exist_ok=True)
    _mount("", "/", MS_REC | MS_SLAVE)  # keeps the following mounts from reaching the host
    _mount("/", view, MS_BIND | MS_REC)
    _mount("", view, MS_UNBINDABLE)  # or it would contain itself
    _lay_over(f"{directory}/files", view, "/")
    os.chroot(view)
    if os.path.isdir(cwd):  # a user may be in a directory whose parents are closed to them
        os.chdir(cwd)


def _send(channel: socket.socket, sock: socket.socket) -> None:
    """Hand a socket over to the parent process."""
    socket.send_fds(channel, [b"."], [sock.fileno()])
    sock.close()


def _hand_out_sockets(channel: socket.socket) -> None:
    with suppress(ConnectionError):  # the parent has ended
        while channel.recv(1):
            _send(channel, socket.socket())


def _isolate(directory: str, descriptor: str, ports: str) -> None:
    channel = socket.socket(fileno=int(descriptor))
    os.set_inheritable(channel.fileno(), False)
    _unshare(CLONE_NEWNS | (CLONE_NEWNET if ports else 0))
    _enter_view(directory)
    if ports:
        any_socket = socket.socket()
        ifreq = struct.pack("16sH22x", b"lo", IFF_UP)  # interface name, flags, padding
        _check(_libc.ioctl(any_socket.fileno(), SIOCSIFFLAGS, ifreq), "set lo up")
        # Allow ports below 1024, as container runtimes do. The setting is this network's own.
        if os.access(FIRST_PORT, os.W_OK, effective_ids=True):
            with open(FIRST_PORT, "wb") as file:
                file.write(b"0")
        for port in ports.split(","):
            listener = socket.socket()
            listener.bind((b"127.0.0.1", int(port)))
            listener.listen()
            _send(channel, listener)
        threading.Thread(target=_hand_out_sockets, args=(channel,), daemon=True).start()


def _main(directory: str, descriptor: str, ports: str, *command: str) -> None:
    # Import reaper.py from this directory, without importing the Pybernetes package.
    sys.path.append(os.path.dirname(__file__))
    reaper = __import__("reaper")
    try:
        _isolate(directory, descriptor, ports)
    except OSError as error:
        reaper.report(f"cannot create its namespaces: {error}")
        sys.exit(1)
    if command:  # without one, the caller only tests whether the host allows the namespaces
        reaper.main(list(command))


if __name__ == "__main__":
    _main(*sys.argv[1:])
