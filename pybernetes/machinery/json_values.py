"""JSON values: nulls and equality. Python's `==` takes `true` for `1` and `false` for `0`."""

from typing import Any, Final

import orjson

_NUMBER_CHARACTERS: Final = b"0123456789+-.e"


def equal(one: Any, other: Any) -> bool:
    """Like `==`, but a boolean never equals a number, at any depth. `1` still equals `1.0`."""
    if one is other:
        return True
    if one != other:
        return False
    if one.__class__ is not dict and one.__class__ is not list:
        return (one.__class__ is bool) is (other.__class__ is bool)
    # Encoding is many times faster than a walk. The texts can differ only in numbers and booleans.
    try:
        text = orjson.dumps(one, option=orjson.OPT_SORT_KEYS)
        other_text = orjson.dumps(other, option=orjson.OPT_SORT_KEYS)
    except orjson.JSONEncodeError:  # nested too deeply to be stored; its write fails later
        return True
    return text == other_text or _without_numbers(text) == _without_numbers(other_text)


def _without_numbers(text: bytes) -> bytes:
    return text.translate(None, _NUMBER_CHARACTERS)


def without_nulls(tree: Any) -> Any:
    """Return a tree as Go decodes it into a struct, where null is the default."""
    if isinstance(tree, dict):
        return {key: without_nulls(value) for key, value in tree.items() if value is not None}
    return [*map(without_nulls, tree)] if isinstance(tree, list) else tree
