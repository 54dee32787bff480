"""Splits encoded JSON into its parts, without parsing or copying them."""

from typing import Final

import msgspec

Text = bytes | msgspec.Raw
"""Encoded JSON, or a view of a part of it."""

_MEMBERS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])
_ITEMS: Final = msgspec.json.Decoder(list[msgspec.Raw])


def members(text: Text) -> dict[str, msgspec.Raw]:
    """Return the members of an object."""
    return _MEMBERS.decode(text)


def items(text: Text) -> list[msgspec.Raw]:
    """Return the items of a list."""
    return _ITEMS.decode(text)
