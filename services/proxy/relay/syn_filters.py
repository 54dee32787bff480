"""The two socket filters with which the proxy holds SYNs; `handshakes` explains their use.

Both are classic BPF. Recent kernels require CAP_NET_ADMIN for a filter on a TCP socket, and the
proxy has that capability wherever it holds SYNs. Source: Documentation/networking/filter.rst.
"""

import socket
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from pybernetes.linux import classic_bpf
from pybernetes.linux.classic_bpf import JUMP_IF_EQUAL, RETURN, instruction

from ..core.firewall import RELEASED, URGENT_POINTER_OFFSET
from . import packets

PORTS_MAX: Final = 128
"""With more ports, the SYNs to all ports are copied.

Older kernels allow a socket only 20 KiB (`optmem_max`), for a filter and its replacement together.
"""
ALL_PORTS: Final = range(1, 1 << 16)

_SO_ATTACH_FILTER: Final = 26
_SO_DETACH_FILTER: Final = 27

_LOAD_HALF: Final = 0x28
_LOAD_BYTE: Final = 0x30
_AND: Final = 0x54
_FIND_TCP_HEADER: Final = 0xB1
"""Sets the index register to the length of the IP header."""
_INDEXED: Final = 0x20
"""Added to a load, makes its offset relative to the index register."""

_DROP: Final = instruction(RETURN, 0)
_KEEP: Final = instruction(RETURN, 0xFFFF_FFFF)
_KEEP_HEADERS: Final = instruction(RETURN, packets.HEADERS_BYTES_MAX)


def drop_new_syns(listener: socket.socket) -> None:
    """Make a TCP listener ignore every SYN that the proxy has not released."""
    # The filter of a TCP socket sees a packet from its TCP header on.
    _attach(listener, [*_unless_new_syn(_KEEP), _DROP])


def accept_all_syns(listener: socket.socket) -> None:
    """Undo `drop_new_syns`, if it was called."""
    with suppress(FileNotFoundError):  # the socket has no filter
        listener.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)


def copy_new_syns(raw: socket.socket, ports: Collection[int]) -> None:
    """Make a raw socket receive only unreleased SYNs to these ports."""
    load_port = instruction(_LOAD_HALF + _INDEXED, packets.DESTINATION_PORT_OFFSET)
    program = [instruction(_FIND_TCP_HEADER, 0), *_unless_new_syn(_DROP, _INDEXED)]
    if len(ports) > PORTS_MAX:
        program.append(_KEEP_HEADERS)
    else:
        program.append(load_port)
        for port in ports:
            program += _if_equal(port, [_KEEP_HEADERS])
        program.append(_DROP)
    _attach(raw, program)


def _attach(sock: socket.socket, instructions: list[bytes]) -> None:
    program = classic_bpf.program(b"".join(instructions))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, bytes(program))


def _unless_new_syn(verdict: bytes, addressing: int = 0) -> list[bytes]:
    """Return code that ends with `verdict`, unless the packet is an unreleased SYN."""
    return [
        instruction(_LOAD_BYTE + addressing, packets.FLAGS_OFFSET),
        instruction(_AND, packets.SYN | packets.ACK | packets.RST),
        instruction(JUMP_IF_EQUAL, packets.SYN, skip_if=1),
        verdict,
        instruction(_LOAD_HALF + addressing, URGENT_POINTER_OFFSET),
        *_if_equal(RELEASED, [verdict]),
    ]


def _if_equal(value: int, body: list[bytes]) -> list[bytes]:
    """Return code that runs `body` if the value that was loaded last equals this one."""
    return [instruction(JUMP_IF_EQUAL, value, skip_unless=len(body)), *body]
