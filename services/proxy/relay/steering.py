"""Listens on Service addresses without holding their ports.

Service addresses are local, so a socket bound to 10.96.0.20:80 would conflict with any server of
the host, or any hostNetwork pod, on 0.0.0.0:80. Instead, each listener is bound to an address that
no packet has, and an eBPF `sk_lookup` program selects it by destination address and port. The
kernel removes a closed socket from the program's map, and detaches the program when this process
exits. The program also refuses the connections to a Service without endpoints, which a server on
0.0.0.0 would otherwise get.

The program has two maps, which `Steering` fills. In Python, it would read:

    if family == AF_INET and protocol == TCP:
        if (address, port) in listener_map:
            deliver the connection to listener_map[address, port]
        elif (address, port) in refused_map:
            refuse the connection
    # otherwise the kernel looks for a socket as usual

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

from .sockets import Prepare, listening_socket

SYS_BPF: Final = {"x86_64": 321, "aarch64": 280}

# Commands of bpf(2).
MAP_CREATE = 0
MAP_UPDATE = 2
MAP_DELETE = 3
PROG_LOAD = 5
LINK_CREATE = 28

# Their arguments: types of maps and programs, and flags.
MAP_HASH = 1
MAP_SOCKHASH = 18
PROG_SK_LOOKUP = 30
ATTACH_SK_LOOKUP = 36
NO_PREALLOC = 1
NOEXIST = 1

# eBPF opcodes. The SKIP ones compare a register with a value, and skip `offset` instructions.
_MOVE = 0xBF
_MOVE_VALUE = 0xB7
_ADD_VALUE = 0x07
_LOAD = 0x61
_STORE = 0x63
_LOAD_WIDE = 0x18
_SKIP_IF_EQUAL = 0x15
_SKIP_UNLESS_EQUAL = 0x55
_CALL = 0x85
_EXIT = 0x95

# eBPF registers. A call takes its arguments in R1 to R3, returns in R0, and preserves R6 and R7.
_R0, _R1, _R2, _R3 = range(4)
_R_CONTEXT = 6
_R_SOCKET = 7
_R_STACK = 10
_MAP_DESCRIPTOR = 1  # as the source of _LOAD_WIDE: the value is a map's file descriptor

# Offsets in the program's context, `struct bpf_sk_lookup`.
_FAMILY_OFFSET = 8
_PROTOCOL_OFFSET = 12
_LOCAL_IP4_OFFSET = 40
_LOCAL_PORT_OFFSET = 60

# The kernel functions that the program calls, and the results that it can return.
_FUNC_MAP_LOOKUP = 1
_FUNC_SK_ASSIGN = 124
_FUNC_SK_RELEASE = 86
_SK_DROP = 0
_SK_PASS = 1

_INSTRUCTION: Final = struct.Struct("<BBhi")
KEY: Final = struct.Struct("=4sI")
"""The key of both maps: an address and a port."""
LISTENERS_MAX: Final = 32_768
"""Maximum steered listeners; further ones use a plain bind(2)."""
UNROUTED: Final = IPv4Address("240.0.0.0")
"""The start of a reserved range. Each listener gets its own address there."""

log = get_logger("steering")


class Steering:
    """The listeners of the Service network."""

    def __init__(
        self, services: IPv4Network, listener_map: int, refused_map: int, port: int
    ) -> None:
        """Take the descriptors of the two eBPF maps, and the port that all listeners bind."""
        self._service_cidr = services
        self._listener_map = listener_map
        self._refused_map = refused_map
        self._bind_port = port
        self._listener_numbers = itertools.count(1)

    def covers(self, address: str) -> bool:
        """Return whether an address is in the Service network, and is therefore steered.

        Node addresses are not: a node port is meant to conflict with a host server on that port.
        """
        return IPv4Address(address) in self._service_cidr

    def listen(
        self,
        address: str,
        port: int,
        sock: socket.socket | None = None,
        prepare: Prepare | None = None,
    ) -> socket.socket:
        """Return a non-blocking listener for the connections to an address. Raises OSError.

        `sock` is a listener that the previous proxy process has handed over, if any. That process's
        program and ours then select the same socket.
        """
        sock = sock or listening_socket(
            str(UNROUTED + next(self._listener_numbers)), self._bind_port, prepare=prepare
        )
        key = _map_key(address, port)
        value = ctypes.c_uint64(sock.fileno())
        try:
            _map_update(self._listener_map, key, value, flags=NOEXIST)
        except OSError as error:
            sock.close()
            if error.errno == errno.E2BIG:  # the map is full
                return listening_socket(address, port, prepare=prepare)
            if error.errno == errno.EEXIST:
                raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE)) from error
            raise
        return sock

    def set_refused(self, address: str, port: int, *, is_refused: bool) -> None:
        """Start or stop refusing the connections to an address that has no listener of ours."""
        key = _map_key(address, port)
        value = ctypes.c_uint8()  # unused: only the presence of the key matters
        try:
            if is_refused:
                _map_update(self._refused_map, key, value)
            else:
                _map_delete(self._refused_map, key)
        except OSError as error:
            if error.errno != errno.ENOENT:  # ENOENT: there was no entry to delete
                log.warning("cannot refuse connections", address=address, error=str(error))


def _map_key(address: str, port: int) -> ctypes.Array[ctypes.c_char]:
    return ctypes.create_string_buffer(KEY.pack(socket.inet_aton(address), port))


@contextmanager
def attached(services: IPv4Network) -> Iterator[Steering | None]:
    """Attach the program to this network namespace; yield None where that is not possible."""
    with ExitStack() as cleanup:

        def close_on_exit(descriptor: int) -> int:
            cleanup.callback(os.close, descriptor)
            return descriptor

        steering = None
        try:
            listener_map = close_on_exit(_map_create(MAP_SOCKHASH, value_bytes=8))
            refused_map = close_on_exit(_map_create(MAP_HASH, value_bytes=1, flags=NO_PREALLOC))
            program = close_on_exit(_load_program(_assemble_program(listener_map, refused_map)))
            namespace = close_on_exit(os.open("/proc/thread-self/ns/net", os.O_RDONLY))
            close_on_exit(_bpf(LINK_CREATE, "3I", program, namespace, ATTACH_SK_LOOKUP))
            # The kernel picks a free port for all listeners, and this socket keeps it reserved.
            reserved = cleanup.enter_context(listening_socket(str(UNROUTED), 0))
            _, port = reserved.getsockname()
            steering = Steering(services, listener_map, refused_map, port)
        except OSError as error:
            log.warning(
                "a Service's port will conflict with host servers that listen on all addresses",
                error=str(error),
                hint="avoiding this needs CAP_BPF and Linux 5.9",
            )
        yield steering


def _assemble_program(listener_map: int, refused_map: int) -> bytes:
    """Return eBPF code that assigns a TCP connection to its destination's socket, or refuses it."""
    assign_socket = [
        _instruction(_MOVE, _R_SOCKET, _R0),
        # bpf_sk_assign(context, socket, 0)
        _instruction(_MOVE, _R1, _R_CONTEXT),
        _instruction(_MOVE, _R2, _R_SOCKET),
        _instruction(_MOVE_VALUE, _R3, value=0),
        _instruction(_CALL, value=_FUNC_SK_ASSIGN),
        # bpf_sk_release(socket)
        _instruction(_MOVE, _R1, _R_SOCKET),
        _instruction(_CALL, value=_FUNC_SK_RELEASE),
    ]
    look_up = [
        # Build the key in the last 8 bytes of the stack.
        _instruction(_LOAD, _R2, _R_CONTEXT, offset=_LOCAL_IP4_OFFSET),
        _instruction(_STORE, _R_STACK, _R2, offset=-8),
        _instruction(_LOAD, _R2, _R_CONTEXT, offset=_LOCAL_PORT_OFFSET),
        _instruction(_STORE, _R_STACK, _R2, offset=-4),
        *_if_in_map(listener_map, assign_socket + _return(_SK_PASS)),
        *_if_in_map(refused_map, _return(_SK_DROP)),
    ]
    if_tcp = _if_field_equals(_PROTOCOL_OFFSET, socket.IPPROTO_TCP, look_up)
    if_ipv4_tcp = _if_field_equals(_FAMILY_OFFSET, socket.AF_INET, if_tcp)
    return b"".join((_instruction(_MOVE, _R_CONTEXT, _R1), *if_ipv4_tcp, *_return(_SK_PASS)))


def _instruction(
    opcode: int, destination: int = 0, source: int = 0, *, offset: int = 0, value: int = 0
) -> bytes:
    return _INSTRUCTION.pack(opcode, destination | (source << 4), offset, value)


def _if_field_equals(field_offset: int, value: int, body: list[bytes]) -> list[bytes]:
    """Return code that runs `body` if a field of the context has this value."""
    return [
        _instruction(_LOAD, _R2, _R_CONTEXT, offset=field_offset),
        _instruction(_SKIP_UNLESS_EQUAL, _R2, offset=len(body), value=value),
        *body,
    ]


def _if_in_map(descriptor: int, body: list[bytes]) -> list[bytes]:
    """Return code that runs `body`, with the entry in R0, if a map has the key on the stack."""
    return [
        _instruction(_LOAD_WIDE, _R1, _MAP_DESCRIPTOR, value=descriptor),
        _instruction(0),  # the second half of the wide instruction
        _instruction(_MOVE, _R2, _R_STACK),
        _instruction(_ADD_VALUE, _R2, value=-KEY.size),
        _instruction(_CALL, value=_FUNC_MAP_LOOKUP),
        _instruction(_SKIP_IF_EQUAL, _R0, offset=len(body), value=0),
        *body,
    ]


def _return(value: int) -> list[bytes]:
    return [_instruction(_MOVE_VALUE, _R0, value=value), _instruction(_EXIT)]


def _load_program(code: bytes) -> int:
    """Load a program into the kernel, and return its descriptor."""
    code_buffer = ctypes.create_string_buffer(code)
    license_buffer = ctypes.create_string_buffer(b"Apache-2.0")
    fields = (
        PROG_SK_LOOKUP,
        len(code) // _INSTRUCTION.size,
        ctypes.addressof(code_buffer),
        ctypes.addressof(license_buffer),
        ATTACH_SK_LOOKUP,
    )
    # `44x` leaves the optional fields between the license and the attach type zero.
    return _bpf(PROG_LOAD, "IIQQ44xI", *fields)


def _map_create(map_type: int, *, value_bytes: int, flags: int = 0) -> int:
    """Create a map with the keys of `KEY`, and return its descriptor."""
    return _bpf(MAP_CREATE, "5I", map_type, KEY.size, value_bytes, LISTENERS_MAX, flags)


def _map_update(
    descriptor: int,
    key: ctypes.Array[ctypes.c_char],
    value: ctypes.c_uint64 | ctypes.c_uint8,
    *,
    flags: int = 0,
) -> None:
    _bpf(MAP_UPDATE, "I4xQQQ", descriptor, ctypes.addressof(key), ctypes.addressof(value), flags)


def _map_delete(descriptor: int, key: ctypes.Array[ctypes.c_char]) -> None:
    _bpf(MAP_DELETE, "I4xQ", descriptor, ctypes.addressof(key))


def _bpf(command: int, layout: str, *fields: int) -> int:
    """Call bpf(2) with a `union bpf_attr` of this struct layout. Raises OSError."""
    if (number := SYS_BPF.get(os.uname().machine)) is None:
        raise OSError(errno.ENOSYS, "bpf(2) is not known on this architecture")
    attributes = struct.pack(f"={layout}", *fields)
    return checked(libc.syscall(number, command, attributes, len(attributes)))
