"""The netlink messages of policy routing rules, which `ip rule` shows.

Source: linux/fib_rules.h.
"""

import errno
from collections.abc import Mapping

from .netlink import RTMSG, Netlink, RouteHeader
from .netlink_messages import attributes_in

# Message types
RTM_NEWRULE = 32
RTM_DELRULE = 33
RTM_GETRULE = 34

# Attributes
FRA_DST = 1
FRA_SRC = 2
FRA_IIFNAME = 3
FRA_PRIORITY = 6
FRA_TABLE = 15
FRA_PROTOCOL = 21
FRA_IP_PROTO = 22
FRA_DPORT_RANGE = 24

FR_ACT_TO_TBL = 1


def list_rules(kernel: Netlink) -> list[Mapping[int, bytes]]:
    """Return the attributes of all rules. Raises OSError."""
    try:
        return [attributes_in(message[RTMSG.size :]) for message in kernel.dump(RTM_GETRULE)]
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EAFNOSUPPORT):
            raise
        return []  # a kernel without policy routing


def rule_header(destination_bits: int, table: int = 0, *, source_bits: int = 0) -> bytes:
    """Return the header of a rule that sends packets with these prefixes to a routing table."""
    # A rule's header has the layout of a route's, with the action in place of the route's type.
    header = RouteHeader(
        prefix_bits=destination_bits,
        source_prefix_bits=source_bits,
        table=table,
        route_type=FR_ACT_TO_TBL,
    )
    return header.pack()
