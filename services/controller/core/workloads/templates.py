"""Pod templates: equality, and the pod-template-hash.

Source: Kubernetes pkg/controller/deployment/util (EqualIgnoreHash), pkg/controller
(ComputeHash), apimachinery util/rand (SafeEncodeString). Differs: the hash is over canonical JSON,
not over Go's dump of the struct, so the same template has another hash than with Kubernetes.
"""

import json
from collections.abc import Mapping

import msgspec

from pybernetes.api.core_v1 import PodTemplateSpec

from ..actions import tree_of

HASH_LABEL = "pod-template-hash"
_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
_FNV_OFFSET = 0x811C9DC5
_FNV_PRIME = 0x01000193


def equal_ignoring_hash(a: PodTemplateSpec, b: PodTemplateSpec) -> bool:
    """Whether two templates are equal, ignoring the pod-template-hash label."""
    return without_hash(a) == without_hash(b)


def template_hash(template: PodTemplateSpec, collisions: int | None) -> str:
    """Return the hash of a template and its collisionCount."""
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
