"""Moves the IPv4 addresses in JSON text to other /16 networks. Pure.

A range moves whole or not at all. What only resembles an address stays, and is reported.
"""

import re
from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.cluster.networks import PREFIX_BITS

_DOTTED: Final = rb"\d+(?:\.\d+){3,}"
_TOKEN: Final = re.compile(
    rb"(?<!\d)(?:(%b)(?:/(\d\d?)(?!\d)|(?: ?(?:-|\.\.) ?| to )(%b))?|(?:\d+\.){2,3}\*)"
    % (_DOTTED, _DOTTED)
)
"""Dotted numbers, with a prefix length or the end of a range; or a wildcard such as `10.96.*`."""
_ANY: Final = re.compile(rb"\.\d+\.[\d*]")
"""A part of every token. Its literal first byte makes the search much faster."""
_BLOCK: Final = re.compile(rb'("ipBlock":\{[^{}]*\})')
_EMBEDDED: Final = re.compile(rb'(?:[A-Za-z](?<!\\[nrt])(?<!\\u00\w\w)|\w\.|"image":"[^"]+)\Z')
"""What precedes a part of a longer word or of an image's tag. JSON's escapes separate words."""
CONTEXT_BYTES: Final = 300
"""Enough for the name of an image."""

Report = Callable[[str], object]


class Moves:
    """Pairs of /16 networks: an original's and its copy's."""

    def __init__(self, networks: Mapping[str, str]) -> None:
        self.networks = {
            IPv4Network(f"{_prefix(old)}0.0/{PREFIX_BITS}"): IPv4Network(new)
            for old, new in networks.items()
            if _prefix(old) != _prefix(new)
        }
        self._prefixes = {_prefix(str(a)): _prefix(str(b)) for a, b in self.networks.items()}
        """Such as `10.96.`."""

    def apply(self, text: bytes, report: Report) -> bytes:
        """Return the moved text. `report` gets each value that may be wrong in the copy."""
        if not self.networks or not _ANY.search(text):
            return text
        pieces = _BLOCK.split(text)
        for index, piece in enumerate(pieces):
            left: list[str] = []
            moved = _TOKEN.sub(partial(self._replace, left.append), piece)
            # the exceptions of an ipBlock must stay inside its CIDR
            pieces[index] = piece if left and index % 2 else moved
            for each in left:
                report(each)
        return b"".join(pieces)

    def _replace(self, report: Report, found: re.Match[bytes]) -> bytes:
        token = found[0].decode()
        first, bits, last = (each.decode() for each in found.groups(b""))
        before = found.string[max(0, found.start() - CONTEXT_BYTES) : found.start()]
        ends = [each for each in (first, last) if each]
        is_ours = any(each.startswith(tuple(self._prefixes)) for each in ends or [token])
        if not is_ours and (not bits or int(bits) >= PREFIX_BITS):
            return found[0]
        is_word = _EMBEDDED.search(before) or found.string[found.end() :][:1].isalpha()
        if first and not is_word and all(map(_is_address, ends)):
            is_url = before.endswith(b"://") and not first.endswith(".0.0")
            if bits and int(bits) < PREFIX_BITS and not is_url:
                if self._still_covers(first, int(bits)):
                    return found[0]
            elif _is_inside(first, last, has_length=bool(bits)):
                return re.sub(_DOTTED, self._moved, found[0])
        elif not is_ours:
            return found[0]
        report(token)
        return found[0]

    def _moved(self, address: re.Match[bytes]) -> bytes:
        prefix = _prefix(text := address[0].decode())
        return (self._prefixes.get(prefix, prefix) + text.removeprefix(prefix)).encode()

    def _still_covers(self, address: str, bits: int) -> bool:
        """Return whether a wide range has the copy's networks if it has the original's."""
        wide = IPv4Network((address, bits), strict=False)
        if str(wide.network_address) != address:  # a host with its network, or a mistake
            return _prefix(address) not in self._prefixes
        return all(new.subnet_of(wide) for old, new in self.networks.items() if old.subnet_of(wide))


def _is_inside(first: str, last: str, *, has_length: bool) -> bool:
    """Return whether an address or a range is certain to lie in one /16."""
    if last:
        return _prefix(first) == _prefix(last)
    # No pod or Service has these addresses. They bound a range whose size is stated elsewhere.
    return has_length or first.removeprefix(_prefix(first)) not in ("0.0", "255.255")


def _is_address(text: str) -> bool:
    try:
        IPv4Address(text)
    except ValueError:
        return False
    return True


def _prefix(address: str) -> str:
    return "{}.{}.".format(*address.split("."))
