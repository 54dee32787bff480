"""Pod templates: equality, and the pod-template-hash.

Source: Kubernetes pkg/controller/deployment/util (EqualIgnoreHash), pkg/controller
(ComputeHash), apimachinery util/rand (SafeEncodeString). Differs: the hash is over canonical JSON,
not over Go's dump of the struct, so the same template has another hash than with Kubernetes.
"""

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from pybernetes.api.core_v1 import PodTemplateSpec
from pybernetes.machinery import quantity

from ..actions import tree_of

HASH_LABEL = "pod-template-hash"
_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
_FNV_OFFSET = 0x811C9DC5
_FNV_PRIME = 0x01000193
_QUANTITY_FIELDS = frozenset({"limits", "requests", "overhead", "size_limit", "divisor"})


def equal_ignoring_hash(a: PodTemplateSpec, b: PodTemplateSpec) -> bool:
    """Whether two templates are equal, ignoring pod-template-hash and how quantities are written.

    So `1000m` equals `1`. Only Deployments compare like this; for a ControllerRevision they differ.

    Kubernetes: `EqualIgnoreHash`.
    """
    return _is_equal(without_hash(a), without_hash(b))


def _is_equal(a: Any, b: Any, field: str = "") -> bool:
    """Compare recursively, and quantities by value; `field` names the field that holds both."""
    if a == b:
        return True
    match a, b:
        case msgspec.Struct(), msgspec.Struct():
            return all(
                _is_equal(getattr(a, name), getattr(b, name), name) for name in a.__struct_fields__
            )
        case tuple(), tuple():
            return len(a) == len(b) and all(map(_is_equal, a, b))
        case dict(), dict() if field in _QUANTITY_FIELDS:
            return quantity.are_equal(a, b)
        case str(), str() if field in _QUANTITY_FIELDS:
            return quantity.parse(a or 0) == quantity.parse(b or 0)
        case _:
            return False


def template_hash(template: PodTemplateSpec, collisions: int | None) -> str:
    """Return the hash of a template and its collisionCount. Kubernetes: `ComputeHash`."""
    text = json.dumps(tree_of(template), sort_keys=True, separators=(",", ":"))
    content = text.encode()
    if collisions is not None:
        content += collisions.to_bytes(8, "little")
    return safe_encode(str(_fnv32a(content)))


def safe_encode(text: str) -> str:
    """Encode `text` without vowels, so that it cannot form words."""
    return "".join(_ALPHABET[ord(char) % len(_ALPHABET)] for char in text)


def with_hash_label(labels: Mapping[str, str], value: str) -> dict[str, str]:
    """Return the labels with pod-template-hash added."""
    return {**labels, HASH_LABEL: value}


def without_hash(template: PodTemplateSpec) -> PodTemplateSpec:
    """Return a ReplicaSet's template as it is in the Deployment."""
    labels = template.metadata.labels
    if HASH_LABEL not in labels:
        return template
    remaining = {key: value for key, value in labels.items() if key != HASH_LABEL}
    metadata = msgspec.structs.replace(template.metadata, labels=remaining)
    return msgspec.structs.replace(template, metadata=metadata)


def _fnv32a(content: bytes) -> int:
    value = _FNV_OFFSET
    for byte in content:
        value = ((value ^ byte) * _FNV_PRIME) & 0xFFFFFFFF
    return value
