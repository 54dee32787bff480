"""The free-form parts of objects, which Go clients keep as bytes. They are compared as bytes."""

import json
from collections.abc import Iterator
from typing import Any

from pybernetes.formats import go_marshal, json_parts
from pybernetes.schema.opaque import Opaque
from pybernetes.services.apiserver.wire import protobuf

from .edits import Edit

VALUE = {"run": "a && b > c\u2028", "numbers": [1.0, 1e16, 2.5e-7], "nested": {"z": "é", "a": {}}}
"""Unsorted, with characters and numbers that encoders spell in different ways."""
_CONFIG = [{"opaque": {"driver": "example.com", "parameters": VALUE}}]
_SCHEMA = ("spec", "versions", 0, "schema", "openAPIV3Schema", "example")
EDITS = {
    "ControllerRevision": Edit(("data",), VALUE),
    "DeviceClass": Edit(("spec", "config"), _CONFIG),
    "ResourceClaim": Edit(("spec", "devices", "config"), _CONFIG),
    "ResourceClaimTemplate": Edit(("spec", "spec", "devices", "config"), _CONFIG),
    # Row "CRD numbers" of docs/differences.md rules out `1.0`.
    "CustomResourceDefinition": Edit(_SCHEMA, VALUE | {"numbers": [2.5e-7]}),
    "Widget": Edit(("spec", "extra"), VALUE),
}
"""Gives the sample of a kind a free-form part."""
_KEYS = {
    "ControllerRevision": ("data",),
    "DeviceClass": ("parameters",),
    "ResourceClaim": ("parameters", "data"),
    "ResourceClaimTemplate": ("parameters",),
    "CustomResourceDefinition": ("example", "default", "enum"),
    "Widget": ("spec",),
}
OPAQUE_KINDS = ("ControllerRevision", "DeviceClass", "ResourceClaim", "ResourceClaimTemplate")
SPELLINGS = {
    "compact": lambda body: json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode(),
    "python": lambda body: json.dumps(body).encode(),
    "indented": lambda body: json.dumps(body, indent=1, ensure_ascii=False).encode(),
    "go": go_marshal.marshal,
}
"""How clients encode a request."""


def texts_in_json(kind: str, raw: bytes) -> list[str]:
    """Return the text of each free-form part of a response."""
    return sorted(_texts_below(_KEYS[kind], raw)) if kind in _KEYS else []


def _texts_below(keys: tuple[str, ...], raw: bytes) -> Iterator[str]:
    if raw.startswith(b"["):
        for item in json_parts.items(raw):
            yield from _texts_below(keys, bytes(item))
    elif raw.startswith(b"{"):
        for key, member in json_parts.members(raw).items():
            if key in keys:
                yield bytes(member).decode()
            else:
                yield from _texts_below(keys, bytes(member))


def texts_in_protobuf(raw: bytes) -> list[str]:
    """Return the text of each RawExtension in a response."""
    return list(_opaque_texts(protobuf.decode_any(raw)))


def _opaque_texts(tree: Any) -> Iterator[str]:
    if isinstance(tree, Opaque):
        yield tree.text.decode()
    elif isinstance(tree, dict | list):
        for child in tree.values() if isinstance(tree, dict) else tree:
            yield from _opaque_texts(child)
