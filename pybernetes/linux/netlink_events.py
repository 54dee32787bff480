"""Notifies an event loop of changes to addresses, routes, routing rules and forwarding.

Source: linux/rtnetlink.h.
"""

import asyncio
import errno
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from .netlink_messages import RESPONSE_BYTES_MAX

RTMGRP_IPV4_IFADDR: Final = 0x10
RTMGRP_IPV4_ROUTE: Final = 0x40
RTMGRP_IPV4_RULE: Final = 0x80
RTMGRP_IPV4_NETCONF: Final = 0x80_0000
"""Changes of settings such as `forwarding`, on one interface or on all."""


@contextmanager
def watching(groups: int, on_change: Callable[[], None]) -> Iterator[None]:
    """Call `on_change` for each notification of some RTMGRP_* groups."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK) as events:
        events.bind((0, groups))

        def notified() -> None:
            try:
                events.recv(RESPONSE_BYTES_MAX)
            except OSError as error:
                # ENOBUFS: notifications were lost. EAGAIN: none is queued.
                if error.errno not in (errno.ENOBUFS, errno.EAGAIN):
                    raise
            on_change()

        loop = asyncio.get_running_loop()
        loop.add_reader(events, notified)
        try:
            yield
        finally:
            loop.remove_reader(events)
