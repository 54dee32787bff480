"""Reads JSON as Go's encoding/json does, since registries and tools are tested only against it."""

import json
from collections.abc import Mapping
from typing import Any


def first_value(data: bytes) -> Any:
    """Parse like a json.Decoder, which ignores what follows. Raises ValueError, quoting nothing."""
    text = data.decode(json.detect_encoding(data), "replace")
    try:
        return json.JSONDecoder().raw_decode(text, len(text) - len(text.lstrip()))[0]
    except json.JSONDecodeError as error:
        raise ValueError(f"invalid JSON: {error}") from None
    except RecursionError:
        raise ValueError("invalid JSON") from None


def fields(tree: Any) -> dict[str, Any]:
    """Return an object's members by lower-case name, without null ones; empty for a non-object."""
    members = tree.items() if isinstance(tree, Mapping) else ()
    return {key.lower(): value for key, value in members if value is not None}
