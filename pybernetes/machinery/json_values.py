"""Compares JSON values and removes their nulls.

Python's `==` is not enough for JSON, because it takes `true` for `1` and `false` for `0`.
"""

from typing import Any, Final

import orjson

_NUMBER_CHARACTERS: Final = b"0123456789+-.e"


def equal(left: Any, right: Any) -> bool:
    """Like `==`, but a boolean never equals a number, at any depth. `1` still equals `1.0`."""
    if left is right:
        return True
    if left != right:
        return False
    if not isinstance(left, (dict, list)):
        return (left.__class__ is bool) is (right.__class__ is bool)
    # The values are `==`, so their JSON can differ only as `1`, `1.0` and `true` do. With the
    # numbers removed, only a boolean in place of a number still shows. Encoding is many times
    # faster than walking both trees.
    try:
        left_text = orjson.dumps(left, option=orjson.OPT_SORT_KEYS)
        right_text = orjson.dumps(right, option=orjson.OPT_SORT_KEYS)
    except orjson.JSONEncodeError:  # nested too deeply to be stored; its write fails later
        return True
    return left_text == right_text or _without_numbers(left_text) == _without_numbers(right_text)


def _without_numbers(text: bytes) -> bytes:
    return text.translate(None, _NUMBER_CHARACTERS)


def without_nulls(tree: Any) -> Any:
    """Return a copy without null members, which Go treats as unset when it decodes a struct."""
    if isinstance(tree, dict):
        return {key: without_nulls(value) for key, value in tree.items() if value is not None}
    return [*map(without_nulls, tree)] if isinstance(tree, list) else tree
