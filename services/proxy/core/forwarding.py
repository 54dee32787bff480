"""The nftables table that keeps the host from routing between its other networks.

`firewall/host_settings.py` explains when it exists.
"""

import struct
from collections.abc import Sequence
from ipaddress import IPv4Network
from typing import Final, NamedTuple
from zlib import crc32

from . import nft

TABLE: Final = "pybernetes-forwarding"


class Filter(NamedTuple):
    """Packets that arrive on `interfaces` are forwarded only to `destinations`."""

    interfaces: Sequence[int]
    """Their indexes."""
    bridges: Sequence[int]
    """The indexes of the bridges among `interfaces`."""
    destinations: Sequence[IPv4Network]

    def checksum(self) -> int:
        """Return a number on which all releases agree, even if their rules differ."""
        fields = (self.interfaces, self.bridges, self.destinations)
        text = ";".join(",".join(map(str, field)) for field in fields)
        return crc32(text.encode())

    def messages(self) -> list[nft.Message]:
        """Return the messages that replace the table."""
        accept = nft.verdict(nft.ACCEPT)
        rules = [nft.destination() + nft.within(network) + accept for network in self.destinations]
        # With br_netfilter, the frames that a bridge passes between its ports also come here.
        for index in self.bridges:
            rules.append(_has_index(nft.META_IIF, index) + _has_index(nft.META_OIF, index) + accept)
        for index in self.interfaces:
            rules.append(_has_index(nft.META_IIF, index) + nft.verdict(nft.DROP))
        return [
            *nft.empty_table(TABLE),
            *nft.base_chain(TABLE, "forward", "filter", nft.FORWARD, nft.PRIORITY_FILTER, rules),
        ]


def _has_index(key: int, index: int) -> bytes:
    return nft.meta(key) + nft.compare(struct.pack("=I", index))
