"""Writes nftables tables through netlink, so that no `nft` program is needed.

Source: linux/netfilter/nfnetlink.h.
"""

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from pybernetes.component.netlink import (
    ANSWER_BYTES_MAX,
    NLM_F_ACK,
    NLM_F_REQUEST,
    NLMSG_ERROR,
    NLMSGERR,
    NLMSGHDR,
    messages_in,
)

from .core import nft

NETLINK_NETFILTER, SUBSYSTEM, NOTIFICATIONS = 12, 10, 7
BATCH_BEGIN, BATCH_END = 16, 17
SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, NETLINK_CAP_ACK = 270, 1, 10
SO_SNDBUFFORCE: Final = 32
NO_NFTABLES: Final = (errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EINVAL)


def _host_socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)


class Nftables:
    """The ruleset of one network namespace. All methods raise OSError."""

    def __init__(self, connect: Callable[[], socket.socket] = _host_socket) -> None:
        """`connect` returns a new NETLINK_NETFILTER socket in that namespace."""
        self._connect = connect

    def commit(self, messages: Sequence[nft.Message]) -> None:
        """Apply all changes or none. Blocks."""
        changes = (_frame(SUBSYSTEM << 8 | kind, flags, body) for kind, flags, body in messages)
        self._request(b"".join((_frame(BATCH_BEGIN), *changes, _frame(BATCH_END))))

    def has_table(self, name: str) -> bool:
        """Return whether a table exists. Blocks."""
        try:
            self._request(_frame(SUBSYSTEM << 8 | nft.GET_TABLE, NLM_F_ACK, {1: name}))
        except FileNotFoundError:
            return False
        return True

    def remove(self, table: str) -> None:
        """Delete a table, if it exists. Blocks."""
        try:
            self.commit(nft.deletion(table))
        except OSError as error:
            if error.errno not in NO_NFTABLES:
                raise

    async def missing(self, *tables: str) -> None:
        """Return once one of these tables does not exist, as after `nft flush ruleset`."""
        with self._connect() as events:
            events.setblocking(False)
            events.bind((0, 0))
            events.setsockopt(SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, NOTIFICATIONS)
            while all(map(self.has_table, tables)):
                await _table_deleted(events)

    def _request(self, frames: bytes) -> None:
        """The kernel handles them within `send`, and has queued any error by then."""
        with self._connect() as kernel:
            kernel.setsockopt(SOL_NETLINK, NETLINK_CAP_ACK, 1)
            if len(frames) >= ANSWER_BYTES_MAX:
                _allow_sending(kernel, len(frames))
            kernel.send(frames)
            with suppress(BlockingIOError):
                while True:
                    _raise_errors(kernel.recv(ANSWER_BYTES_MAX, socket.MSG_DONTWAIT))


def _frame(kind: int, flags: int = 0, content: nft.Attributes | None = None) -> bytes:
    body = struct.pack(">BBH", nft.IPV4 if content else 0, 0, SUBSYSTEM) + nft.encode(content or {})
    return NLMSGHDR.pack(NLMSGHDR.size + len(body), kind, flags | NLM_F_REQUEST, 0, 0) + body


def _allow_sending(kernel: socket.socket, size: int) -> None:
    try:
        kernel.setsockopt(socket.SOL_SOCKET, SO_SNDBUFFORCE, size)
    except PermissionError:  # in a user namespace, net.core.wmem_max is the limit
        kernel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)


def _raise_errors(received: bytes) -> None:
    for kind, body in messages_in(received):
        if kind == NLMSG_ERROR and (code := -NLMSGERR.unpack_from(body)[0]):
            raise OSError(code, os.strerror(code))


async def _table_deleted(events: socket.socket) -> None:
    """Return once any table was deleted, or notifications were lost."""
    loop, deletion = asyncio.get_running_loop(), SUBSYSTEM << 8 | nft.DELETE_TABLE
    while True:
        try:
            received = await loop.sock_recv(events, ANSWER_BYTES_MAX)
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            return
        if any(kind == deletion for kind, _ in messages_in(received)):
            return
