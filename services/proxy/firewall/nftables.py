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

from pybernetes.linux.netlink_messages import (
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

from ..core import nft, nfta
from ..core.openings import Chain, Rule

NETLINK_NETFILTER = 12
SUBSYSTEM = 10
"""NFNL_SUBSYS_NFTABLES: the upper byte of the type of every nftables message."""
NOTIFICATIONS = 7
"""NFNLGRP_NFTABLES: the multicast group for changes of the ruleset."""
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
NO_NFTABLES_ERRNOS: Final = (errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EINVAL)
"""The errors of a kernel that has no nftables."""


def _open_host_socket() -> socket.socket:
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)


class Nftables:
    """The ruleset of one network namespace. All methods raise OSError."""

    def __init__(self, connect: Callable[[], socket.socket] = _open_host_socket) -> None:
        """`connect` returns a new NETLINK_NETFILTER socket in that namespace."""
        self.connect = connect

    def commit(self, messages: Sequence[nft.Message], family: int = nft.IPV4) -> None:
        """Apply all changes or none. Blocks."""
        changes = (
            frame(SUBSYSTEM << 8 | kind, flags, body, family) for kind, flags, body in messages
        )
        self._request(b"".join((frame(BATCH_BEGIN), *changes, frame(BATCH_END))))

    def filter_chains(self) -> list[Chain]:
        """Return the base chains of other programs that can drop IPv4 packets. Blocks."""
        base_chains = []
        for family, chain in self._dump(nft.GET_CHAIN, {}):
            table = _decode_string(chain[nfta.CHAIN_TABLE])
            name = _decode_string(chain[nfta.CHAIN_NAME])
            is_filter = _decode_string(chain.get(nfta.CHAIN_TYPE, b"")) == "filter"
            if family in nft.FAMILIES and is_filter and not table.startswith(TABLE_PREFIX):
                hook = int.from_bytes(attributes_in(chain[nfta.CHAIN_HOOK])[nfta.HOOK_HOOKNUM])
                rules = self._list_rules(family, {nfta.RULE_TABLE: table, nfta.RULE_CHAIN: name})
                has_drop_policy = int.from_bytes(chain[nfta.CHAIN_POLICY]) == nft.DROP
                base_chains.append(
                    Chain(family, table, name, hook, has_drop_policy=has_drop_policy, rules=rules)
                )
        return sorted(base_chains)

    def _list_rules(self, family: int, selector: nft.Attributes) -> tuple[Rule, ...]:
        return tuple(
            Rule(
                handle=rule[nfta.RULE_HANDLE],
                expressions=rule.get(nfta.RULE_EXPRESSIONS, b""),
                user_data=rule.get(nfta.RULE_USERDATA, b""),
            )
            for _, rule in self._dump(nft.GET_RULE, selector, family)
        )

    def mentions(self, family: int, table: str, *texts: bytes) -> list[bool]:
        """Return for each of `texts` whether a rule of a table contains it. Blocks."""
        rules = self._list_rules(family, {nfta.RULE_TABLE: table})
        return [any(text in rule.expressions for rule in rules) for text in texts]

    def has_table(self, name: str, family: int = nft.IPV4) -> bool:
        """Return whether a table exists. Blocks."""
        try:
            self._request(
                frame(SUBSYSTEM << 8 | nft.GET_TABLE, NLM_F_ACK, {nfta.TABLE_NAME: name}, family)
            )
        except OSError as error:
            if error.errno not in (errno.ENOENT, *NO_NFTABLES_ERRNOS):
                raise
            return False
        return True

    def remove(self, table: str, family: int = nft.IPV4) -> None:
        """Delete a table, if it exists. Blocks."""
        try:
            self.commit(nft.deletion(table), family)
        except OSError as error:
            if error.errno not in NO_NFTABLES_ERRNOS:
                raise

    async def wait_until_missing(self, *tables: str) -> None:
        """Return once one of these tables does not exist, as after `nft flush ruleset`."""
        with self.notifications() as events:
            while all(self.has_table(table) for table in tables):
                await _wait_for_notification(events, lambda kind, _: kind == nft.DELETE_TABLE)

    @contextmanager
    def notifications(self) -> Iterator[socket.socket]:
        """Yield a netlink socket subscribed to all ruleset changes."""
        with self.connect() as events:
            events.setblocking(False)
            events.bind((0, 0))  # the kernel chooses the port; no multicast groups yet
            events.setsockopt(SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, NOTIFICATIONS)
            yield events

    def _dump(
        self, kind: int, selector: nft.Attributes, family: int = 0
    ) -> Iterator[tuple[int, Mapping[int, bytes]]]:
        """Yield the address family and the attributes of each object that a GET request lists.

        `selector` has the attributes that the objects must have. `family` 0 means all families.
        """
        with self.connect() as kernel:
            kernel.send(frame(SUBSYSTEM << 8 | kind, NLM_F_DUMP, selector, family))
            while True:
                received = kernel.recv(RESPONSE_BYTES_MAX)
                _raise_errors(received)
                for message_type, body in messages_in(received):
                    if message_type == NLMSG_DONE:
                        return
                    object_family = body[0]  # the first field of NFGENMSG
                    yield object_family, attributes_in(body[NFGENMSG.size :])

    def _request(self, frames: bytes) -> None:
        """Send frames. The kernel handles them within `send`, and has queued any error by then."""
        with self.connect() as kernel:
            kernel.setsockopt(SOL_NETLINK, NETLINK_CAP_ACK, 1)  # errors do not echo the request
            if len(frames) >= RESPONSE_BYTES_MAX:
                _enlarge_send_buffer(kernel, len(frames))
            kernel.send(frames)
            with suppress(BlockingIOError):
                while True:
                    _raise_errors(kernel.recv(RESPONSE_BYTES_MAX, socket.MSG_DONTWAIT))


def _decode_string(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")


def frame(
    kind: int, flags: int = 0, content: nft.Attributes | None = None, family: int = nft.IPV4
) -> bytes:
    """Encode one request. A batch's begin and end markers have no content and no family."""
    version = sequence_number = port_id = 0
    body = NFGENMSG.pack(family if content else 0, version, SUBSYSTEM) + nft.encode(content or {})
    size = NLMSGHDR.size + len(body)
    return NLMSGHDR.pack(size, kind, flags | NLM_F_REQUEST, sequence_number, port_id) + body


def _enlarge_send_buffer(kernel: socket.socket, size: int) -> None:
    try:
        kernel.setsockopt(socket.SOL_SOCKET, SO_SNDBUFFORCE, size)
    except PermissionError:  # in a user namespace, net.core.wmem_max is the limit
        kernel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)


def _raise_errors(received: bytes) -> None:
    for kind, body in messages_in(received):
        if kind == NLMSG_ERROR:
            code = -NLMSGERR.unpack_from(body)[0]
            if code:  # 0 is an acknowledgement
                raise OSError(code, os.strerror(code))


async def wait_for_foreign_change(events: socket.socket) -> None:
    """Return once a table was deleted, or another program's table, chain or rule has changed."""

    def is_relevant(kind: int, body: bytes) -> bool:
        if kind > nft.DELETE_RULE:  # the lower types are about tables, chains and rules
            return False
        # All three name their table in the same attribute.
        table = _decode_string(attributes_in(body[NFGENMSG.size :])[nfta.TABLE_NAME])
        return kind == nft.DELETE_TABLE or not table.startswith(TABLE_PREFIX)

    await _wait_for_notification(events, is_relevant)


async def _wait_for_notification(
    events: socket.socket, is_relevant: Callable[[int, bytes], bool]
) -> None:
    """Return after a relevant notification, or if notifications were lost."""
    loop = asyncio.get_running_loop()
    while True:
        try:
            received = await loop.sock_recv(events, RESPONSE_BYTES_MAX)
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            return
        for message_type, body in messages_in(received):
            kind = message_type ^ (SUBSYSTEM << 8)  # clears the subsystem in the upper byte
            if is_relevant(kind, body):
                return
