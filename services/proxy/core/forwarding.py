"""The nftables table that keeps the host from routing between its other networks.

`network/host_settings.py` explains when it exists.
"""

import struct
from collections.abc import Iterable
from ipaddress import IPv4Network
from typing import Final

from . import nft

TABLE: Final = "pybernetes-forwarding"


def forwarding_filter(
    *, interfaces: Iterable[int], bridges: Iterable[int], destinations: Iterable[IPv4Network]
) -> list[nft.Message]:
    """Return the table that forwards packets from `interfaces` only to `destinations`.

    Interfaces are given by index. `bridges` are those among them that are bridges.
    """
    accept = nft.verdict(nft.ACCEPT)
    rules = [nft.destination() + nft.within(network) + accept for network in destinations]
    # With br_netfilter, the frames that a bridge passes between its ports also come through here.
    for index in bridges:
        rules.append(_has_index(nft.META_IIF, index) + _has_index(nft.META_OIF, index) + accept)
    for index in interfaces:
        rules.append(_has_index(nft.META_IIF, index) + nft.verdict(nft.DROP))
    return [
        *nft.empty_table(TABLE),
        *nft.base_chain(TABLE, "forward", "filter", nft.FORWARD, nft.PRIORITY_FILTER, rules),
    ]


def _has_index(key: int, index: int) -> bytes:
    return nft.meta(key) + nft.compare(struct.pack("=I", index))
