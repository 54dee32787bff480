"""Handles the system calls with socket addresses, so that containers have their own ports.

A server for all addresses gets the spec's `ip`, and a server for localhost gets a second address in
127/8. A symlink in the directory `ports` records which, for all containers with that IP: there,
that port of localhost leads to this address. Every other port of localhost is the host's.

A Unix socket's path on the host may be too long, so it is named by the tracer's descriptor of its
directory. Calls that return an address get back the one that the program asked for.
"""

import errno
import os
import re
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from socket import AF_INET, AF_INET6, AF_UNIX, inet_aton, inet_ntoa, socket
from typing import NamedTuple

from pybernetes.linux.high_ports import Ports, is_clusters

from ...spec import Spec
from .files import OWN_UID
from .ids import SENDER, show_sender
from .kernel import CPU
from .paths import descriptor, require_new
from .root import Root
from .thread import Action, Rewrite, Thread, as_int, failure

ADDRESS_BYTES_MAX, UNIX_PATH_BYTES_MAX = 128, 107
MAPPED = bytes(10) + b"\xff\xff"
"""The prefix with which an IPv6 socket uses an IPv4 address."""
HOSTS: dict[int, slice] = {AF_INET: slice(4, 8), AF_INET6: slice(8, 24)}
"""Where a socket address has its IP."""
ANY = (bytes(4), bytes(16), MAPPED + bytes(4))
LOCALHOST = (b"\x7f\0\0\1", bytes(15) + b"\1", MAPPED + b"\x7f\0\0\1")
LOCALHOST_OFFSET = 160
"""Subtracted from the second byte of the IP, which gives a range that no cluster chooses."""
IPV6_ONLY = "-6"
"""Ends the name of the symlink to the real port of such a server."""
ANY_PORT = b"0"
"""Stands for the peer of a socket whose port the kernel has chosen."""
ALIAS = re.compile(rb"(/proc/\d+/fd/\d+)(/[^/]+)")
ALIASES_MAX, REMEMBERED_MAX = 256, 4096
LENGTH = struct.Struct("I")
MESSAGE = struct.Struct("qI4x5q")
LENGTH_AT, BATCHED_BYTES, BATCH_MAX, CONTROL_BYTES_MAX = 8, 64, 1024, 1 << 17
CREDENTIALS = re.compile(rb"(\x1c\0{7}\x01\0{3}\x02\0{3}.{4}).{8}", re.DOTALL)
"""A control message of the type SCM_CREDENTIALS, which ends with a PID, a UID and a GID."""


class Message(NamedTuple):
    """struct msghdr."""

    place: int
    size: int
    """These two describe the address."""
    vector: int
    vector_size: int
    control: int
    control_size: int
    flags: int


class Sockets:
    """The addresses of the containers with one IP."""

    def __init__(self, root: Root, spec: Spec) -> None:
        self._root = root
        self._directory = spec.ports
        self._ports = Ports(spec.diverted_ports or f"{spec.ports}/diverted", spec.high_ports)
        self._is_own = bool(spec.ip)
        self._ip = inet_aton(spec.ip or "127.0.0.1")
        self._localhost = bytes([127, (self._ip[1] - LOCALHOST_OFFSET) % 256, *self._ip[2:]])
        self._asked: dict[tuple[int, bytes], bytes] = {}
        """The latest addresses that programs gave, by a socket's inode and its peer's real one."""
        self._aliases: dict[bytes, tuple[int, bytes]] = {}
        """The descriptor and the given address of the latest Unix sockets, by their real path."""

    def handlers(self) -> dict[str, Callable[[Thread], Action]]:
        """Return the handlers by the names of their calls."""
        return {
            "bind": self._bind,
            "connect": self._connect,
            "sendto": self._sendto,
            "sendmsg": partial(self._send_messages, is_batch=False),
            "sendmmsg": partial(self._send_messages, is_batch=True),
            "getsockname": partial(self._receive, 1, is_own=True),
            "getpeername": partial(self._receive, 1),
            "recvfrom": partial(self._receive, 4),
            "recvmsg": partial(self._receive_messages, is_batch=False),
            "recvmmsg": partial(self._receive_messages, is_batch=True),
        }

    def _bind(self, thread: Thread) -> Action:
        given = address = _read(thread, *thread.arguments[1:3])
        family, port = _family(given), _port(given)
        if family == AF_UNIX:
            return _with_address(1, given, self._unix(thread, given, is_new=True))
        if self._is_own and family in HOSTS and not port:
            self._remember(thread, ANY_PORT, given)
        if is_moved := self._is_for_container(given):
            address = _with_ip(given, self._ip if given[HOSTS[family]] in ANY else self._localhost)
        suffix = _suffix(thread)
        real = partial(self._ports.real, is_tcp=False) if suffix else self._ports.for_listener
        address = _with_port(address, real)
        if thread.attempt:  # an IPv6-only socket cannot have an IPv4 address, only another port
            address = given[:2] + _free_ipv6_address() + given[24:]

        def record(result: int) -> int | None:
            is_second = -result == errno.EADDRINUSE and given[8:24] == LOCALHOST[1]
            is_refused = is_second or -result in (errno.EINVAL, errno.EADDRNOTAVAIL)
            if is_moved and family == AF_INET6 and is_refused and not thread.attempt:
                return None
            if result == 0:
                self._remember(thread, b"", given)
            if result == 0 and is_moved:
                os.makedirs(self._directory, exist_ok=True)
                new = f"{self._directory}/new-{os.getpid()}"
                os.symlink(_host(address) or f"{_port(address)}", new)
                os.rename(new, f"{self._directory}/{port}{suffix}{IPV6_ONLY * thread.attempt}")
            return result

        return None if address == given else Rewrite({1: address}, record)

    def _connect(self, thread: Thread) -> Action:
        """First try to bind the container's IP: programs learn it from a connected socket."""
        given = _read(thread, *thread.arguments[1:3])
        if thread.attempt or not (self._is_own and is_clusters(_host(given))):
            return _with_address(1, given, self._destination(thread, given))
        source = _with_ip(given[:2] + bytes(2) + given[4:], self._ip)
        return Rewrite({1: source}, lambda _result: None, CPU.numbers["bind"])

    def _sendto(self, thread: Thread) -> Action:
        if not thread.arguments[4]:
            return None
        given = _read(thread, *thread.arguments[4:6])
        return _with_address(4, given, self._destination(thread, given))

    def _send_messages(self, thread: Thread, *, is_batch: bool) -> Action:
        """Of a batch with addresses, send only the first; the program then sends the others."""
        messages = _messages(thread, is_batch=is_batch)
        if not any((x.place and x.size) or x.control_size for x in messages):
            return None
        place, size, *vector, control_at, control_size, _ = messages[0]
        control = thread.read(control_at, min(control_size, CONTROL_BYTES_MAX))
        real = CREDENTIALS.sub(lambda x: x[1] + struct.pack("II", OWN_UID, os.getegid()), control)
        address = self._destination(thread, _read(thread, place, size)) if place and size else b""

        def count(result: int) -> int:
            if result >= 0:
                thread.write(thread.arguments[1] + MESSAGE.size, LENGTH.pack(result))
            return min(result, 1)

        message: list[int | bytes] = [address or 0, len(address), *vector]
        message += [control_at if real == control else real, control_size]
        flags, after = thread.arguments[2 + is_batch], count if is_batch else None
        return Rewrite({1: message, 2: flags}, after, CPU.numbers["sendmsg"])

    def _destination(self, thread: Thread, given: bytes) -> bytes:
        if _family(address := given) == AF_UNIX:
            return self._unix(thread, given, is_new=False)
        suffix = _suffix(thread) if _family(given) in HOSTS else ""
        if self._is_for_container(given):
            if os.path.islink(link := f"{self._directory}/{_port(given)}{suffix}"):
                address = _with_ip(given, inet_aton(os.readlink(link)))
            elif not _host(given) and os.path.islink(link + IPV6_ONLY):
                address = given[:2] + int(os.readlink(link + IPV6_ONLY)).to_bytes(2) + given[4:]
        moved = _with_port(address, partial(self._ports.real, is_tcp=not suffix))
        if address != given:
            self._remember(thread, _key(moved), given)
        return moved

    def _receive(self, index: int, thread: Thread, *, is_own: bool = False) -> Action:
        place, length_at = thread.arguments[index : index + 2]
        if not (place and length_at):
            return None
        (room,) = LENGTH.unpack(thread.read(length_at, LENGTH.size))

        def show(result: int) -> int:
            if result >= 0:
                self._show(thread, place, length_at, room, is_own=is_own)
            return result

        return Rewrite({}, show)

    def _receive_messages(self, thread: Thread, *, is_batch: bool) -> Action:
        messages = _messages(thread, is_batch=is_batch)

        def show(result: int) -> int:
            count = 0 if result < 0 else result if is_batch else 1
            for index, each in enumerate(messages[:count]):
                start = thread.arguments[1] + index * BATCHED_BYTES
                if each.place:
                    self._show(thread, each.place, start + LENGTH_AT, each.size)
                if each.control_size:
                    size = Message(*MESSAGE.unpack(thread.read(start, MESSAGE.size))).control_size
                    if found := CREDENTIALS.search(thread.read(each.control, size)):
                        show_sender(thread, each.control + found.end() - SENDER.size)
            return result

        return Rewrite({}, show) if any(x.place or x.control_size for x in messages) else None

    def _show(
        self, thread: Thread, place: int, length_at: int, room: int, *, is_own: bool = False
    ) -> None:
        """Replace an address that a call has returned."""
        (size,) = LENGTH.unpack(thread.read(length_at, LENGTH.size))
        shown = real = thread.read(place, min(size, room))
        if _family(real) == AF_UNIX and (alias := ALIAS.fullmatch(_unix_path(real))):
            with suppress(OSError):  # another container's tracer has exited
                _, path = self._aliases.get(alias[0], (0, b""))
                path = path or self._root.in_container(os.readlink(alias[1])) + alias[2]
                shown = real[:2] + path + b"\0"
        elif _family(real) in HOSTS and size <= room:
            shown = _with_port(real, self._ports.asked)
            if self._is_own and real[HOSTS[_family(real)]].endswith(self._localhost):
                shown = _with_ip(shown, LOCALHOST[0])
            if self._asked:
                key = _inode(thread), b"" if is_own else _key(real)
                if is_own and (key[0], ANY_PORT) in self._asked:
                    del self._asked[key[0], ANY_PORT]
                    for suffix in ("", IPV6_ONLY):  # an earlier server may have had this port
                        with suppress(FileNotFoundError):
                            os.unlink(f"{self._directory}/{_port(real)}{_suffix(thread)}{suffix}")
                shown = self._asked.get(key, shown).ljust(size, b"\0")[:size]
        if shown != real:
            thread.write(place, shown[:room])
            thread.write(length_at, LENGTH.pack(len(shown)))

    def _remember(self, thread: Thread, peer: bytes, given: bytes) -> None:
        self._asked[_inode(thread), peer] = given
        if len(self._asked) > REMEMBERED_MAX:
            del self._asked[next(iter(self._asked))]

    def _is_for_container(self, address: bytes) -> bool:
        is_inet = self._is_own and _port(address) != 0 and _family(address) in HOSTS
        return is_inet and address[HOSTS[_family(address)]] in (*ANY, *LOCALHOST)

    def _unix(self, thread: Thread, address: bytes, *, is_new: bool) -> bytes:
        """Return the real address of a Unix socket. Raises OSError."""
        if not (given := _unix_path(address)) or (ALIAS.fullmatch(given) and not is_new):
            return address  # an abstract socket has no path
        file = self._root.resolve(given, thread, follow=not is_new)
        if is_new and file.found:
            raise failure(errno.EADDRINUSE)
        if is_new:
            require_new(self._root, thread, file)
        if file.host == given:
            return address
        parent, name = os.path.split(file.host)
        thread.held = os.open(parent, os.O_PATH | os.O_DIRECTORY)
        alias = b"/proc/%d/fd/%d/%s" % (os.getpid(), thread.held, name)
        if len(alias) > UNIX_PATH_BYTES_MAX:
            raise self._root.refusal("a Unix socket with such a long name", errno.ENAMETOOLONG)
        if is_new:  # its peers reply to the alias
            self._aliases[alias], thread.held = (thread.held, given), None
            if len(self._aliases) > ALIASES_MAX:
                os.close(self._aliases.pop(next(iter(self._aliases)))[0])
        return address[:2] + alias + b"\0"


def _free_ipv6_address() -> bytes:
    """Return a port, flow label and IP. A host without ::1 has no other clients either."""
    with socket(AF_INET6) as probe, suppress(OSError):
        probe.bind(("::1", 0))
        return int(probe.getsockname()[1]).to_bytes(2) + bytes(4) + LOCALHOST[1]
    return bytes(6) + ANY[1]


def _inode(thread: Thread) -> int:
    return descriptor(thread, as_int(thread.arguments[0])).info.st_ino


def _suffix(thread: Thread) -> str:
    """Return what follows the port in the name of a symlink, which is nothing for TCP."""
    protocol = descriptor(thread, as_int(thread.arguments[0])).attribute("system.sockprotoname")
    return "-udp" if protocol.startswith(b"UDP") else ""


def _messages(thread: Thread, *, is_batch: bool) -> list[Message]:
    count = min(thread.arguments[2] & 0xFFFFFFFF, BATCH_MAX) if is_batch else 1
    data = thread.read(thread.arguments[1], count * BATCHED_BYTES if is_batch else MESSAGE.size)
    return [Message(*MESSAGE.unpack_from(data, index * BATCHED_BYTES)) for index in range(count)]


def _read(thread: Thread, place: int, size: int) -> bytes:
    if not 0 <= as_int(size) <= ADDRESS_BYTES_MAX:
        raise failure(errno.EINVAL)
    return thread.read(place, as_int(size))


def _family(address: bytes) -> int:
    return int.from_bytes(address[:2], sys.byteorder)


def _port(address: bytes) -> int:
    return int.from_bytes(address[2:4])


def _host(address: bytes) -> str:
    """Return the IPv4 address in a socket address; empty if it has none."""
    ip = address[HOSTS.get(_family(address), slice(0))].removeprefix(MAPPED)
    return inet_ntoa(ip) if len(ip) == 4 else ""


def _key(address: bytes) -> bytes:
    return address[2:4] + address[HOSTS[_family(address)]]


def _unix_path(address: bytes) -> bytes:
    return address[2:].partition(b"\0")[0]


def _with_address(index: int, given: bytes, address: bytes) -> Action:
    return None if address == given else Rewrite({index: address, index + 1: len(address)})


def _with_port(address: bytes, translate: Callable[[str, int], int]) -> bytes:
    if not (host := _host(address)):
        return address
    return address[:2] + translate(host, _port(address)).to_bytes(2) + address[4:]


def _with_ip(address: bytes, ip: bytes) -> bytes:
    place = HOSTS[_family(address)]
    ip = MAPPED + ip if _family(address) == AF_INET6 else ip
    return address[: place.start] + ip + address[place.stop :]
