"""Applies the rewrites, hosts and forwards of the CoreDNS ConfigMaps to DNS names.

Cluster DNS is not CoreDNS, but it honours these Corefile directives. Each directive is in a server
block, and each block serves a zone, such as `example.com.` or the root zone `.`.

A name of type `str` is dotted, with a final dot.
"""

from collections.abc import Iterable

from pybernetes.formats.coredns import Block

from . import wire
from .records import address_records, packed
from .resolvers import ROOT, Forwarding, Server
from .zone import Target


class CustomNames:
    """The server blocks of all ConfigMaps, by zone.

    As in CoreDNS, only the blocks of the longest zone that contains a name apply to that name.
    """

    def __init__(self, blocks: Iterable[tuple[str, Block]]) -> None:
        self._blocks: dict[bytes, list[Block]] = {ROOT: []}
        for zone, block in blocks:
            self._blocks.setdefault(_wire_name(zone), []).append(block)

    def target_of(self, name: bytes) -> Target:
        """Return what to look up for a name. Raises ValueError if a rewrite makes it invalid."""
        zone = name
        while zone not in self._blocks:
            zone = wire.parent_of(zone)
        blocks = self._blocks[zone]
        text = original = ".".join(wire.labels_of(name)) + "."
        for rule in (rule for block in blocks for rule in block.rewrites):
            if (renamed := rule.apply(text)) is not None:
                text = renamed
                if rule.is_last or len(text) > wire.NAME_BYTES_MAX:
                    break
        target = name if text == original else _wire_name(text)
        addresses = [packed(address) for block in blocks for address in block.hosts.get(text, ())]
        # A zone with its own servers forwards by the original name, so that they are asked even
        # after a rewrite to another zone.
        has_own_servers = zone != ROOT and any(block.forwards for block in blocks)
        forwarded_as = name if has_own_servers else target
        return Target(target, forwarded_as, address_records(addresses))


def forwarding_of(blocks: Iterable[tuple[str, Block]], own_server: Server) -> Forwarding:
    """Return the upstream servers by domain, without any `forward` to cluster DNS itself."""
    forwarding = {}
    for zone, block in blocks:
        for domain, servers in block.forwards.items():
            # A `forward` applies where its domain and the block's zone overlap. For example,
            # `forward .` in the block of `example.com.` applies to `example.com.`.
            outer, inner = sorted((zone, domain), key=len)
            is_nested = outer == "." or f".{inner}".endswith(f".{outer}")
            if is_nested and own_server not in servers:
                forwarding[_wire_name(inner)] = servers
    return forwarding


def _wire_name(name: str) -> bytes:
    return wire.encode_name(name.removesuffix("."))
