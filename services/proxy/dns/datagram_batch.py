"""Receives many datagrams with one system call, and replies to them with another.

Python has no binding for recvmmsg(2) and sendmmsg(2), whose manual pages describe the structures.
"""

import ctypes
import errno
import os
import socket
from collections.abc import Sequence
from ctypes import POINTER, Structure, c_char, c_int, c_size_t, c_uint, c_void_p
from mmap import MAP_PRIVATE, mmap

from pybernetes.linux.libc import libc
from pybernetes.logs import get_logger

from ..relay.datagrams import DATAGRAM_BYTES_MAX, DATAGRAMS_MAX
from ..relay.packets import Address

ADDRESS_BYTES = 16
"""The size of a `sockaddr_in`."""

log = get_logger("datagrams")


class _Iovec(Structure):
    _fields_ = (("base", c_void_p), ("len", c_size_t))


class _Msghdr(Structure):
    _fields_ = (
        ("name", c_void_p),
        ("namelen", c_uint),
        ("iov", POINTER(_Iovec)),
        ("iovlen", c_size_t),
        ("control", c_void_p),
        ("controllen", c_size_t),
        ("flags", c_int),
    )


class _Mmsghdr(Structure):
    _fields_ = (("hdr", _Msghdr), ("len", c_uint))


class DatagramBatch:
    """Buffers for the datagrams of a non-blocking IPv4 socket.

    Each datagram of a batch is received into its own slot, together with the sender's address. The
    reply overwrites the datagram in that slot, and so is sent to the same address.
    """

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        # Each slot holds an address, then a datagram. Pages are allocated on first use.
        slot_bytes = ADDRESS_BYTES + DATAGRAM_BYTES_MAX
        self._memory = mmap(-1, DATAGRAMS_MAX * slot_bytes, MAP_PRIVATE)
        self._headers = (_Mmsghdr * DATAGRAMS_MAX)()
        # For each slot: the offset of its datagram in `_memory`, and its two C structures.
        self._slots: list[tuple[int, _Mmsghdr, _Iovec]] = []
        base = ctypes.addressof(c_char.from_buffer(self._memory))
        for number, header in enumerate(self._headers):
            offset = number * slot_bytes + ADDRESS_BYTES
            vector = _Iovec(base + offset, DATAGRAM_BYTES_MAX)
            header.hdr = _Msghdr(
                name=base + offset - ADDRESS_BYTES,
                namelen=ADDRESS_BYTES,
                iov=ctypes.pointer(vector),
                iovlen=1,
            )
            self._slots.append((offset, header, vector))

    def receive(self) -> list[bytes]:
        """Return the waiting datagrams, up to `DATAGRAMS_MAX`. Raises OSError."""
        count = libc.recvmmsg(self._sock.fileno(), self._headers, DATAGRAMS_MAX, 0, None)
        if count < 0:
            if (code := ctypes.get_errno()) == errno.EAGAIN:
                return []
            raise OSError(code, os.strerror(code))
        memory = self._memory
        return [memory[offset : offset + header.len] for offset, header, _ in self._slots[:count]]

    def sender(self, number: int) -> Address:
        """Return the source of a datagram of the last `receive`."""
        offset, _, _ = self._slots[number]
        address = self._memory[offset - ADDRESS_BYTES : offset]
        # A `sockaddr_in` starts with 2 bytes of family, 2 of port and 4 of IP address.
        return socket.inet_ntoa(address[4:8]), int.from_bytes(address[2:4])

    def reply(self, replies: Sequence[bytes | None]) -> None:
        """Send each datagram's reply, if it has one. A reply that cannot be sent is dropped."""
        memory = self._memory
        # One system call sends a run of adjacent slots, so a missing reply ends the run.
        first = 0
        for number, reply in enumerate(replies):
            if reply is None:
                self._send(first, number)
                first = number + 1
            else:
                offset, _, vector = self._slots[number]
                vector.len = size = len(reply)
                memory[offset : offset + size] = reply
        self._send(first, len(replies))

    def _send(self, first: int, end: int) -> None:
        """Send the replies in the slots from `first` up to, but not including, `end`."""
        slots = self._slots[first:end]
        while first < end:
            _, first_header, _ = self._slots[first]
            headers = ctypes.byref(first_header)
            sent = libc.sendmmsg(self._sock.fileno(), headers, end - first, 0)
            if sent < 0:
                log.debug("response dropped", error=os.strerror(ctypes.get_errno()))
            first += max(sent, 1)  # -1 means that the first reply failed, so skip that one
        for _, _, vector in slots:  # for the next `receive`
            vector.len = DATAGRAM_BYTES_MAX
