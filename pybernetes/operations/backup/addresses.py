"""Moves the IPv4 addresses in JSON text to other /16 networks. Pure.

A copy of a cluster gets other pod and Service networks than its original, so 10.96.3.4 may have to
become 10.97.3.4 in every object. The text is searched for tokens: addresses, CIDRs, ranges and
wildcards. A token moves whole or not at all. If it touches an old network but cannot safely be
moved, such as in an image's tag, it stays, and is reported to the user as a *doubt*.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.cluster.networks import PREFIX_BITS

_DOTTED: Final = rb"\d+(?:\.\d+){3,}"
"""Four or more numbers with dots. A longer run is matched whole, and then fails `_is_address`."""
_TOKEN: Final = re.compile(
    rb"(?<!\d)(?:"
    rb"(%b)"  # an address,
    rb"(?:/(\d\d?)(?!\d)"  # perhaps with a prefix length,
    rb"|(?: ?(?:-|\.\.) ?| to )(%b))?"  # or with the end of a range after `-`, `..` or ` to `;
    rb"|(?:\d+\.){2,3}\*"  # or a wildcard such as `10.96.*`
    rb")" % (_DOTTED, _DOTTED)
)
"""A token. The groups are its first address, its prefix length and its last address."""
_TOKEN_FRAGMENT: Final = re.compile(rb"\.\d+\.[\d*]")
"""A part of every token. Its literal first byte makes the search much faster."""
_IP_BLOCK: Final = re.compile(rb'("ipBlock":\{[^{}]*\})')
"""The ipBlock of a NetworkPolicy."""
_START_OF_LONGER_WORD: Final = re.compile(
    rb"(?:[A-Za-z](?<!\\[nrt])(?<!\\u00\w\w)"  # a letter, unless it ends an escape of JSON,
    rb"|\w\."  # or a word and a dot,
    rb'|"image":"[^"]+)\Z'  # or the start of an image reference
)
"""Matches the text before a token if the token is only part of a longer word or an image's tag."""
CONTEXT_BYTES: Final = 300
"""How far before a token `_START_OF_LONGER_WORD` looks: enough for the name of an image."""

Report = Callable[[str], object]
"""Receives a token that was left unchanged, but may be wrong in the copy."""


class Moves:
    """Rewrites addresses, given the copy's /16 network for each of the original's."""

    def __init__(self, networks: Mapping[str, str]) -> None:
        self.networks = {
            IPv4Network(f"{_prefix(old)}0.0/{PREFIX_BITS}"): IPv4Network(new)
            for old, new in networks.items()
            if _prefix(old) != _prefix(new)
        }
        self._new_prefix_by_old = {
            _prefix(str(old)): _prefix(str(new)) for old, new in self.networks.items()
        }
        """Such as `{"10.96.": "10.97."}`."""

    def apply(self, text: bytes, report: Report) -> bytes:
        """Return the moved text. `report` gets each value that may be wrong in the copy."""
        if not self.networks or not _TOKEN_FRAGMENT.search(text):
            return text
        pieces = _IP_BLOCK.split(text)
        for index, piece in enumerate(pieces):
            doubtful: list[str] = []
            moved = _TOKEN.sub(partial(self._move_token, doubtful.append), piece)
            is_ip_block = index % 2 == 1  # `split` puts the matches at the odd indexes
            # An ipBlock also moves whole or not at all: its exceptions must stay inside its CIDR.
            pieces[index] = piece if doubtful and is_ip_block else moved
            for token in doubtful:
                report(token)
        return b"".join(pieces)

    def _move_token(self, report: Report, match: re.Match[bytes]) -> bytes:
        """Return the replacement for a token, and report the token if it stays but may be wrong."""
        original = match[0]
        token = original.decode()
        first, prefix_length, last = (group.decode() for group in match.groups(b""))
        addresses = [address for address in (first, last) if address]  # a wildcard has none
        is_in_old_network = any(
            bound.startswith(tuple(self._new_prefix_by_old)) for bound in addresses or [token]
        )
        is_wide_cidr = bool(prefix_length) and int(prefix_length) < PREFIX_BITS
        if not (is_in_old_network or is_wide_cidr):
            return original

        preceding_text = match.string[max(0, match.start() - CONTEXT_BYTES) : match.start()]
        next_byte = match.string[match.end() : match.end() + 1]
        is_part_of_word = _START_OF_LONGER_WORD.search(preceding_text) or next_byte.isalpha()
        # Wildcards, parts of longer words and invalid addresses never move.
        if not first or is_part_of_word or not all(map(_is_address, addresses)):
            if is_in_old_network:
                report(token)
            return original

        # In http://10.96.3.4/8, the 8 is a path.
        is_url = preceding_text.endswith(b"://") and not first.endswith(".0.0")
        if is_wide_cidr and not is_url:
            if self._still_covers(first, int(prefix_length)):
                return original
        elif _is_in_one_network(first, last, has_length=bool(prefix_length)):
            return re.sub(_DOTTED, self._move_address, original)
        report(token)
        return original

    def _move_address(self, match: re.Match[bytes]) -> bytes:
        address = match[0].decode()
        prefix = _prefix(address)
        return (self._new_prefix_by_old.get(prefix, prefix) + address.removeprefix(prefix)).encode()

    def _still_covers(self, address: str, bits: int) -> bool:
        """Return whether a CIDR wider than /16 is right as it is, as 10.0.0.0/8 usually is.

        It is if, for each old network that it contains, it also contains the new one.
        """
        wide = IPv4Network((address, bits), strict=False)
        if str(wide.network_address) != address:  # a host with its network, or a mistake
            return _prefix(address) not in self._new_prefix_by_old
        return all(new.subnet_of(wide) for old, new in self.networks.items() if old.subnet_of(wide))


def _is_in_one_network(first: str, last: str, *, has_length: bool) -> bool:
    """Return whether an address or a range is certain to lie in one /16."""
    if last:
        return _prefix(first) == _prefix(last)
    # No pod or Service has the address x.y.0.0 or x.y.255.255. Without a prefix length, such an
    # address is taken for the bound of a range whose size is stated elsewhere.
    return has_length or first.removeprefix(_prefix(first)) not in ("0.0", "255.255")


def _is_address(text: str) -> bool:
    try:
        IPv4Address(text)
    except ValueError:
        return False
    return True


def _prefix(address: str) -> str:
    """Return the first two numbers of an address, such as `10.96.`."""
    return "{}.{}.".format(*address.split("."))
