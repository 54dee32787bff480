"""Handles bind, connect and sendto, so that containers have their own ports on the host's network.

A server for all addresses gets the spec's `ip`, and a server for localhost gets a second address in
127/8. A symlink in the directory `ports` records which, for all containers with that IP: there,
that port of localhost leads to this address. Every other port of localhost is the host's.
"""

import errno
import os
import sys
from contextlib import suppress
from socket import AF_INET, AF_INET6, AF_UNIX, inet_aton, inet_ntoa

from ...spec import Spec
from .paths import absolute
from .root import Root
from .thread import WORD_BYTES, Action, Rewrite, Thread, as_int, failure

ADDRESS_BYTES_MAX, UNIX_PATH_BYTES_MAX = 128, 107
INET6_ADDRESS_BYTES = 28
MAPPED = bytes(10) + b"\xff\xff"
"""The prefix with which an IPv6 socket uses an IPv4 address."""
HOSTS: dict[int, slice] = {AF_INET: slice(4, 8), AF_INET6: slice(8, 24)}
"""Where a socket address has its IP."""
ANY = (bytes(4), bytes(16), MAPPED + bytes(4))
LOCALHOST = (b"\x7f\0\0\1", bytes(15) + b"\1", MAPPED + b"\x7f\0\0\1")
HIGH_PORT_OFFSET, PRIVILEGED_PORTS = 64_000, range(1, 1024)
"""See `pybernetes.linux.high_ports`."""
LOCALHOST_OFFSET = 160
"""Subtracted from the second byte of the IP, which gives a range that no cluster chooses."""


class Sockets:
    """The addresses of the containers with one IP."""

    def __init__(self, root: Root, spec: Spec) -> None:
        self._root = root
        self._ports = spec.ports
        self._offset = HIGH_PORT_OFFSET if spec.high_ports else 0
        self._is_own = bool(spec.ip)
        self._ip = inet_aton(spec.ip or "127.0.0.1")
        self._localhost = bytes([127, (self._ip[1] - LOCALHOST_OFFSET) % 256, *self._ip[2:]])
        self._names: dict[int, bytes] = {}
        """The address that the container gave to each Unix socket, by its inode."""

    def bind(self, thread: Thread) -> Action:
        """Return the call that binds an address of the container."""
        family, port, address = _read(thread, 1)
        if family == AF_UNIX:
            if action := self._unix(thread, 1, address, follow=False):
                self._names[_inode(thread)] = address[:2] + address[2:].partition(b"\0")[0] + b"\0"
            return action
        if not self._is_for_container(family, port, address):
            return self._rewrite(1, address, address)
        ip = self._ip if address[HOSTS[family]] in ANY else self._localhost
        # An IPv6-only socket cannot have an IPv4 address. Some port will do: no client needs it.
        unused = (LOCALHOST[1], ANY[1])
        choices = [_shifted(_with_ip(family, address, ip), self._offset)]
        choices += [address[:2] + bytes(6) + each + address[24:] for each in unused]

        def record(result: int) -> int | None:
            is_refused = family == AF_INET6 and -result in (errno.EINVAL, errno.EADDRNOTAVAIL)
            if is_refused and thread.attempt < len(unused):
                return None
            if result == 0 and not thread.attempt:
                os.makedirs(self._ports, exist_ok=True)
                os.symlink(inet_ntoa(ip), new := f"{self._ports}/new-{os.getpid()}")
                os.rename(new, f"{self._ports}/{port}")
            return result

        return Rewrite({1: choices[thread.attempt]}, record)

    def connect(self, index: int, thread: Thread) -> Action:
        """Return the call that reaches the address in argument `index`."""
        family, port, address = _read(thread, index)
        if family == AF_UNIX:
            return self._unix(thread, index, address, follow=True)
        if self._is_for_container(family, port, address):
            with suppress(FileNotFoundError):
                ip = inet_aton(os.readlink(f"{self._ports}/{port}"))
                return self._rewrite(index, address, _with_ip(family, address, ip))
        return self._rewrite(index, address, address)

    def getsockname(self, thread: Thread) -> Action:
        """Report the path or port that was asked, which programs pass on to their clients."""
        if not (name := self._names and self._names.get(_inode(thread))):
            return self._show_port(thread, thread.arguments[1])
        size = int.from_bytes(thread.read(thread.arguments[2], 4), sys.byteorder)
        thread.write(thread.arguments[1], name[:size])
        thread.write(thread.arguments[2], len(name).to_bytes(4, sys.byteorder))
        return 0

    def receive(self, is_message: bool, thread: Thread) -> Action:
        """Report a datagram's source with the port that was asked: resolvers compare them."""
        place = thread.arguments[4]
        if is_message:  # the first field of struct msghdr
            place = int.from_bytes(thread.read(thread.arguments[1], WORD_BYTES), sys.byteorder)
        return self._show_port(thread, place)

    def _show_port(self, thread: Thread, place: int) -> Action:
        def restore_port(result: int) -> int:
            if result >= 0:
                address = thread.read(place, INET6_ADDRESS_BYTES)
                if (shown := _shifted(address, -self._offset)) != address:
                    thread.write(place, shown[:4])
            return result

        return Rewrite({}, restore_port) if place and self._offset else None

    def _rewrite(self, index: int, given: bytes, address: bytes) -> Action:
        address = _shifted(address, self._offset)
        return None if address == given else Rewrite({index: address})

    def _is_for_container(self, family: int, port: int, address: bytes) -> bool:
        is_inet = self._is_own and port != 0 and family in HOSTS
        return is_inet and address[HOSTS[family]] in (*ANY, *LOCALHOST)

    def _unix(self, thread: Thread, index: int, address: bytes, *, follow: bool) -> Action:
        """Name the socket by a descriptor of the tracer, since the host's path may be too long."""
        if not (name := address[2:].partition(b"\0")[0]):
            return None  # an abstract socket
        path = self._root.resolve(absolute(self._root, thread, name), thread.pid, follow=follow)
        if not follow and self._root.is_read_only(path):
            raise failure(errno.EROFS)
        parent, name = os.path.split(self._root.on_host(path))
        thread.held = os.open(parent, os.O_PATH | os.O_DIRECTORY)
        short = b"/proc/%d/fd/%d/%s" % (os.getpid(), thread.held, name)
        if len(short) > UNIX_PATH_BYTES_MAX:
            raise failure(errno.ENAMETOOLONG)
        return Rewrite({index: address[:2] + short, index + 1: len(short) + 3})


def _inode(thread: Thread) -> int:
    return os.stat(f"/proc/{thread.tid}/fd/{as_int(thread.arguments[0])}").st_ino


def _read(thread: Thread, index: int) -> tuple[int, int, bytes]:
    """Return the family, port and bytes of the socket address in an argument."""
    size = as_int(thread.arguments[index + 1])
    if not 2 <= size <= ADDRESS_BYTES_MAX:
        raise failure(errno.EINVAL)
    address = thread.read(thread.arguments[index], size)
    return int.from_bytes(address[:2], sys.byteorder), int.from_bytes(address[2:4]), address


def _shifted(address: bytes, offset: int) -> bytes:
    """Move a privileged port of the cluster up, or with a negative offset back."""
    place, port = (
        HOSTS.get(int.from_bytes(address[:2], sys.byteorder)),
        int.from_bytes(address[2:4]),
    )
    ip = address[place].removeprefix(MAPPED) if place else b""
    if len(ip) == 4 and ip[0] == 127 and ip[1] and min(port, port + offset) in PRIVILEGED_PORTS:
        return address[:2] + (port + offset).to_bytes(2) + address[4:]
    return address


def _with_ip(family: int, address: bytes, ip: bytes) -> bytes:
    place = HOSTS[family]
    ip = MAPPED + ip if family == AF_INET6 else ip
    return address[: place.start] + ip + address[place.stop :]
