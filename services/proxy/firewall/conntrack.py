"""Deletes conntrack entries through netlink.

Source: linux/netfilter/nfnetlink_conntrack.h.
"""

import socket
from contextlib import suppress
from typing import Final

from ..core import nft
from .nftables import Nftables, frame

_DELETE: Final = 1 << 8 | 2  # NFNL_SUBSYS_CTNETLINK, IPCTNL_MSG_CT_DELETE
_CTA_TUPLE_ORIG: Final = 1
_CTA_TUPLE_IP: Final = 1
_CTA_TUPLE_PROTO: Final = 2
_CTA_IP_V4_SRC: Final = 1
_CTA_IP_V4_DST: Final = 2
_CTA_PROTO_NUM: Final = 1
_CTA_PROTO_SRC_PORT: Final = 2
_CTA_PROTO_DST_PORT: Final = 3
_ERROR_BYTES_MAX: Final = 256


class Conntrack:
    """The conntrack table of the network namespace that has the pod bridge."""

    def __init__(self, nftables: Nftables) -> None:
        self._connect = nftables.connect
        self._kernel: socket.socket | None = None

    def forget_flow(self, sock: socket.socket) -> None:
        """Delete the entry that an earlier UDP socket with the same addresses has left, if any.

        An entry outlives its socket by up to two minutes, and would give the new one's datagrams
        the source IP of the earlier one's client. A kernel without ctnetlink keeps the entry.
        """
        source_ip, source_port = sock.getsockname()
        destination_ip, destination_port = sock.getpeername()
        original: nft.Attributes = {
            _CTA_TUPLE_IP: {
                _CTA_IP_V4_SRC: socket.inet_aton(source_ip),
                _CTA_IP_V4_DST: socket.inet_aton(destination_ip),
            },
            _CTA_TUPLE_PROTO: {
                _CTA_PROTO_NUM: bytes([socket.IPPROTO_UDP]),
                _CTA_PROTO_SRC_PORT: source_port.to_bytes(2),
                _CTA_PROTO_DST_PORT: destination_port.to_bytes(2),
            },
        }
        with suppress(OSError):
            if self._kernel is None:
                self._kernel = self._connect()
            self._kernel.send(frame(_DELETE, content={_CTA_TUPLE_ORIG: original}))
            # Only an error has a response. Usually there is no such entry.
            self._kernel.recv(_ERROR_BYTES_MAX, socket.MSG_DONTWAIT)

    def close(self) -> None:
        """Close the netlink socket."""
        if self._kernel is not None:
            self._kernel.close()
