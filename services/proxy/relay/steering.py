"""Listens on Service addresses without holding their ports.

Service addresses are local, so a socket bound to 10.96.0.20:80 would conflict with any server of
the host, or any hostNetwork pod, on 0.0.0.0:80. Instead, each listener is bound to an address that
no packet has, and an eBPF `sk_lookup` program selects it by destination address and port. The
kernel removes a closed socket from the map, and the program when this process exits. It also
refuses the connections to a Service without endpoints, which such a server would otherwise get.

TCP only: a UDP socket would reply from the port that it is bound to.
Source: linux/bpf.h; Documentation/bpf/prog_sk_lookup.rst (Linux 5.9).
"""

import ctypes
import errno
import itertools
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.linux.libc import checked, libc
from pybernetes.logs import get_logger

from .sockets import listening_socket

SYS_BPF: Final = {"x86_64": 321, "aarch64": 280}
MAP_CREATE = 0
MAP_UPDATE = 2
MAP_DELETE = 3
PROG_LOAD = 5
LINK_CREATE = 28
MAP_HASH = 1
NO_PREALLOC = 1
MAP_SOCKHASH = 18
PROG_SK_LOOKUP = 30
ATTACH_SK_LOOKUP = 36
NOEXIST = 1
KEY: Final = struct.Struct("=4sI")
LISTENERS_MAX: Final = 32_768
"""Maximum steered listeners; further ones use a plain bind(2)."""
UNROUTED: Final = IPv4Address("240.0.0.0")
"""The start of a reserved range. Each listener gets its own address there."""

log = get_logger("steering")


class Steering:
    """The listeners of the Service network."""

    def __init__(self, services: IPv4Network, table: int, refused: int, port: int) -> None:
        self._services = services
        self._table = table
        self._refused = refused
        self._port = port
        self._numbers = itertools.count(1)

    def covers(self, address: str) -> bool:
        """Return whether an address is steered. Node ports must conflict with host servers."""
        return IPv4Address(address) in self._services

    def listen(self, address: str, port: int, sock: socket.socket | None = None) -> socket.socket:
        """Return a non-blocking listener for the connections to an address. Raises OSError.

        `sock` is the previous proxy's. Its program and ours then select the same socket.
        """
        sock = sock or listening_socket(str(UNROUTED + next(self._numbers)), self._port)
        key = _key(address, port)
        value = ctypes.c_uint64(sock.fileno())
        try:
            _bpf(MAP_UPDATE, "I4xQQQ", self._table, *map(ctypes.addressof, (key, value)), NOEXIST)
        except OSError as error:
            sock.close()
            if error.errno == errno.E2BIG:
                return listening_socket(address, port)
            if error.errno == errno.EEXIST:
                raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE)) from error
            raise
        return sock

    def set_refused(self, address: str, port: int, *, is_refused: bool) -> None:
        """Start or stop refusing the connections to an address that has no listener of ours."""
        key = _key(address, port)
        value = ctypes.c_uint8()
        try:
            if is_refused:
                _bpf(MAP_UPDATE, "I4xQQ", self._refused, *map(ctypes.addressof, (key, value)))
            else:
                _bpf(MAP_DELETE, "I4xQ", self._refused, ctypes.addressof(key))
        except OSError as error:
            if error.errno != errno.ENOENT:
                log.warning("cannot refuse connections", address=address, error=str(error))


def _key(address: str, port: int) -> ctypes.Array[ctypes.c_char]:
    return ctypes.create_string_buffer(KEY.pack(socket.inet_aton(address), port))


@contextmanager
def attached(services: IPv4Network) -> Iterator[Steering | None]:
    """Attach the program to this network namespace; yield None where that is not possible."""
    with ExitStack() as cleanup:

        def hold(descriptor: int) -> int:
            cleanup.callback(os.close, descriptor)
            return descriptor

        steering = None
        try:
            table = hold(_bpf(MAP_CREATE, "4I", MAP_SOCKHASH, KEY.size, 8, LISTENERS_MAX))
            fields = MAP_HASH, KEY.size, 1, LISTENERS_MAX, NO_PREALLOC
            refused = hold(_bpf(MAP_CREATE, "5I", *fields))
            program = hold(_load(_program(table, refused)))
            namespace = hold(os.open("/proc/thread-self/ns/net", os.O_RDONLY))
            hold(_bpf(LINK_CREATE, "3I", program, namespace, ATTACH_SK_LOOKUP))
            reserved = cleanup.enter_context(listening_socket(str(UNROUTED), 0))
            steering = Steering(services, table, refused, reserved.getsockname()[1])
        except OSError as error:
            log.warning(
                "a Service's port will conflict with host servers that listen on all addresses",
                error=str(error),
                hint="avoiding this needs CAP_BPF and Linux 5.9",
            )
        yield steering


def _program(table: int, refused: int) -> bytes:
    """Return eBPF code that assigns a TCP connection to its destination's socket, or refuses it."""
    move = 0xBF
    move_value = 0xB7
    add = 0x07
    load = 0x61
    store = 0x63
    load_wide = 0x18
    skip_if_equal = 0x15
    skip_unless_equal = 0x55
    call = 0x85
    leave = 0x95
    context = 6
    stack = 10
    family = 8
    protocol = 12
    local_ip4 = 40
    local_port = 60
    map_lookup = 1
    sk_assign = 124
    sk_release = 86
    map_descriptor = 1
    sk_drop = 0
    sk_pass = 1

    def op(code: int, to: int = 0, source: int = 0, offset: int = 0, value: int = 0) -> bytes:
        return struct.pack("<BBhi", code, to | source << 4, offset, value)

    def if_equal(field: int, value: int, body: list[bytes]) -> list[bytes]:
        return [op(load, 2, context, field), op(skip_unless_equal, 2, 0, len(body), value), *body]

    def if_listed(descriptor: int, body: list[bytes]) -> list[bytes]:
        return [
            op(load_wide, 1, map_descriptor, value=descriptor),
            op(0),
            op(move, 2, stack),
            op(add, 2, value=-8),
            op(call, value=map_lookup),
            op(skip_if_equal, 0, offset=len(body)),
            *body,
        ]

    def result(value: int) -> list[bytes]:
        return [op(move_value, 0, value=value), op(leave)]

    assign = [
        op(move, 7, 0),
        op(move, 1, context),
        op(move, 2, 7),
        op(move_value, 3),
        op(call, value=sk_assign),
        op(move, 1, 7),
        op(call, value=sk_release),
    ]
    look_up = [
        op(load, 2, context, local_ip4),
        op(store, stack, 2, -8),
        op(load, 2, context, local_port),
        op(store, stack, 2, -4),
        *if_listed(table, assign + result(sk_pass)),
        *if_listed(refused, result(sk_drop)),
    ]
    if_tcp = if_equal(family, socket.AF_INET, if_equal(protocol, socket.IPPROTO_TCP, look_up))
    return b"".join((op(move, context, 1), *if_tcp, *result(sk_pass)))


def _load(code: bytes) -> int:
    buffers = ctypes.create_string_buffer(code), ctypes.create_string_buffer(b"Apache-2.0")
    fields = PROG_SK_LOOKUP, len(code) // 8, *map(ctypes.addressof, buffers), ATTACH_SK_LOOKUP
    return _bpf(PROG_LOAD, "IIQQ44xI", *fields)


def _bpf(command: int, layout: str, *fields: int) -> int:
    """Call bpf(2). Raises OSError."""
    if (number := SYS_BPF.get(os.uname().machine)) is None:
        raise OSError(errno.ENOSYS, "bpf(2) is not known on this architecture")
    attributes = struct.pack(f"={layout}", *fields)
    return checked(libc.syscall(number, command, attributes, len(attributes)))
