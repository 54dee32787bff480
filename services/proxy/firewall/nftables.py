"""Writes nftables tables through netlink, so that no `nft` program is needed.

Source: linux/netfilter/nfnetlink.h.
"""

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from pybernetes.linux.netlink import (
    NLM_F_ACK,
    NLM_F_DUMP,
    NLM_F_REQUEST,
    NLMSG_DONE,
    NLMSG_ERROR,
    NLMSGERR,
    NLMSGHDR,
    RESPONSE_BYTES_MAX,
    attributes_in,
    messages_in,
)

from ..core import nft
from ..core.openings import Chain, Rule

NETLINK_NETFILTER = 12
SUBSYSTEM = 10
NOTIFICATIONS = 7
BATCH_BEGIN = 16
BATCH_END = 17
SOL_NETLINK = 270
NETLINK_ADD_MEMBERSHIP = 1
NETLINK_CAP_ACK = 10
SO_SNDBUFFORCE: Final = 32
NFGENMSG: Final = struct.Struct(">BBH")
"""The nfgenmsg header: family, version, subsystem."""
TABLE_PREFIX: Final = "pybernetes"
"""The name prefix of our tables."""
NO_NFTABLES: Final = (errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EINVAL)


def _host_socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)


class Nftables:
    """The ruleset of one network namespace. All methods raise OSError."""

    def __init__(self, connect: Callable[[], socket.socket] = _host_socket) -> None:
        """`connect` returns a new NETLINK_NETFILTER socket in that namespace."""
        self._connect = connect

    def commit(self, messages: Sequence[nft.Message], family: int = nft.IPV4) -> None:
        """Apply all changes or none. Blocks."""
        changes = (
            _frame(SUBSYSTEM << 8 | kind, flags, body, family) for kind, flags, body in messages
        )
        self._request(b"".join((_frame(BATCH_BEGIN), *changes, _frame(BATCH_END))))

    def filter_chains(self) -> list[Chain]:
        """Return the base chains of other programs that can drop IPv4 packets. Blocks."""
        base_chains = []
        for family, chain in self._dump(nft.GET_CHAIN, {}):
            table = _text(chain[1])
            name = _text(chain[3])
            is_filter = family in nft.FAMILIES and _text(chain.get(7, b"")) == "filter"
            if is_filter and not table.startswith(TABLE_PREFIX):
                hook = int.from_bytes(attributes_in(chain[4])[1])
                rules = self._dump(nft.GET_RULE, {1: table, 2: name}, family)
                chain_rules = tuple(
                    Rule(rule[3], rule.get(4, b""), rule.get(7, b"")) for _, rule in rules
                )
                drops = int.from_bytes(chain[5]) == nft.DROP
                base_chains.append(Chain(family, table, name, hook, drops, chain_rules))
        return sorted(base_chains)

    def mentions(self, family: int, table: str, *texts: bytes) -> list[bool]:
        """Return for each of `texts` whether a rule of a table contains it. Blocks."""
        rules = [each.get(4, b"") for _, each in self._dump(nft.GET_RULE, {1: table}, family)]
        return [any(text in each for each in rules) for text in texts]

    def has_table(self, name: str) -> bool:
        """Return whether a table exists. Blocks."""
        try:
            self._request(_frame(SUBSYSTEM << 8 | nft.GET_TABLE, NLM_F_ACK, {1: name}))
        except OSError as error:
            if error.errno not in (errno.ENOENT, *NO_NFTABLES):
                raise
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
        with self.notifications() as events:
            while all(map(self.has_table, tables)):
                await _notified(events, lambda kind, _: kind == nft.DELETE_TABLE)

    @contextmanager
    def notifications(self) -> Iterator[socket.socket]:
        """Yield a netlink socket subscribed to all ruleset changes."""
        with self._connect() as events:
            events.setblocking(False)
            events.bind((0, 0))
            events.setsockopt(SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, NOTIFICATIONS)
            yield events

    def _dump(
        self, kind: int, selector: nft.Attributes, family: int = 0
    ) -> Iterator[tuple[int, Mapping[int, bytes]]]:
        """Yield the family and the attributes of each object."""
        with self._connect() as kernel:
            kernel.send(_frame(SUBSYSTEM << 8 | kind, NLM_F_DUMP, selector, family))
            while True:
                _raise_errors(received := kernel.recv(RESPONSE_BYTES_MAX))
                for message_type, body in messages_in(received):
                    if message_type == NLMSG_DONE:
                        return
                    yield body[0], attributes_in(body[NFGENMSG.size :])

    def _request(self, frames: bytes) -> None:
        """Send frames. The kernel handles them within `send`, and has queued any error by then."""
        with self._connect() as kernel:
            kernel.setsockopt(SOL_NETLINK, NETLINK_CAP_ACK, 1)
            if len(frames) >= RESPONSE_BYTES_MAX:
                _allow_sending(kernel, len(frames))
            kernel.send(frames)
            with suppress(BlockingIOError):
                while True:
                    _raise_errors(kernel.recv(RESPONSE_BYTES_MAX, socket.MSG_DONTWAIT))


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")


def _frame(
    kind: int, flags: int = 0, content: nft.Attributes | None = None, family: int = nft.IPV4
) -> bytes:
    body = NFGENMSG.pack(family if content else 0, 0, SUBSYSTEM) + nft.encode(content or {})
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


async def foreign_change(events: socket.socket) -> None:
    """Return once a table was deleted, or another program's table, chain or rule has changed."""

    def is_relevant(kind: int, body: bytes) -> bool:
        if kind > nft.DELETE_RULE:
            return False
        table = _text(attributes_in(body[NFGENMSG.size :])[1])
        return kind == nft.DELETE_TABLE or not table.startswith(TABLE_PREFIX)

    await _notified(events, is_relevant)


async def _notified(events: socket.socket, is_relevant: Callable[[int, bytes], bool]) -> None:
    """Return after a relevant notification, or if notifications were lost."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            received = await loop.sock_recv(events, RESPONSE_BYTES_MAX)
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            return
        if any(is_relevant(kind ^ SUBSYSTEM << 8, body) for kind, body in messages_in(received)):
            return
