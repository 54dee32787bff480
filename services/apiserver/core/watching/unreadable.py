"""Decides whether a stored value is an object that can be served, and formats the error if not.

An object is *unreadable* if it cannot be decrypted or decoded, or is stored in a version that its
CRD no longer has.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/errors.go (KEP-3926).
"""

from collections.abc import Collection, Sequence
from typing import Annotated, Final

import msgspec

from pybernetes.machinery.errors import StorageReadError, qualified
from pybernetes.primitives.dataclass import dataclass

KEYS_SHOWN_MAX: Final = 5
"""Maximum number of keys named in one error, which must fit into gRPC trailers."""

UNSAFE_DELETE_OPTION: Final = "ignoreStoreReadErrorWithClusterBreakingPotential"
"""The field of DeleteOptions that deletes an unreadable object."""

INVALID_VERSION: Final = "request to convert CR from an invalid group/version"

# A corrupt value may hold text of any length, so errors quote no more than a valid one could have.
_KIND_CHARS_MAX: Final = 63
_NAME_CHARS_MAX: Final = 253
_API_VERSION_CHARS_MAX: Final = 317  # a group of 253, a slash, and a version of 63
_ERROR_CHARS_MAX: Final = 200

_ENCRYPTED_PREFIX: Final = b"k8s:enc:"
_PROTOBUF_PREFIX: Final = b"k8s\0"


@dataclass(frozen=True, slots=True)
class Unreadable:
    """A key whose value cannot be served."""

    key: str
    why: str
    ciphertext: bytes = b""
    """The stored value if decryption failed, which may succeed later."""
    is_decoded: bool = False
    """The object is intact and cached, but stored in a version that its CRD no longer has."""


class _Metadata(msgspec.Struct, gc=False):
    name: str
    labels: dict[str, str] | None = None


class _Object(msgspec.Struct, rename="camel", gc=False):
    """The fields that the caches rely on."""

    kind: str
    api_version: str
    metadata: _Metadata


class _Names(msgspec.Struct, gc=False):
    plural: str
    kind: str


class _Version(msgspec.Struct, gc=False):
    name: str
    storage: bool = False


class _CrdSpec(msgspec.Struct, gc=False):
    group: str
    scope: str
    names: _Names
    versions: Annotated[list[_Version], msgspec.Meta(min_length=1)]

    def __post_init__(self) -> None:
        if not any(version.storage for version in self.versions):
            raise ValueError("no version is the storage version")


class _Crd(_Object, gc=False):
    spec: _CrdSpec


_OBJECT_DECODER: Final = msgspec.json.Decoder(_Object)
_CRD_DECODER: Final = msgspec.json.Decoder(_Crd)


def decoding_fault(key: str, value: bytes, kind: str) -> str:
    """Return why a value is not the object that its key names; "" if it is.

    `kind` is empty for custom resources.
    """
    decoder = _CRD_DECODER if kind == "CustomResourceDefinition" else _OBJECT_DECODER
    try:
        decoded = decoder.decode(value)
        if not value.isascii():
            value.decode()  # raises for invalid UTF-8, which msgspec misses in skipped fields
    except (ValueError, RecursionError) as error:
        if value.startswith(_ENCRYPTED_PREFIX):
            return "the value is encrypted, but --encryption-provider-config is not set"
        if value.startswith(_PROTOBUF_PREFIX):
            return "the value is protobuf; this server stores JSON"
        return f"the value is not a valid object: {str(error)[:_ERROR_CHARS_MAX]}"
    name = decoded.metadata.name
    name_in_key = key[key.rfind("/") + 1 :]
    if (kind and decoded.kind != kind) or name != name_in_key:
        description = f"{decoded.kind[:_KIND_CHARS_MAX]} {name[:_NAME_CHARS_MAX]!r}"
        return f"the value is another object: {description}"
    return ""


class StoredVersions:
    """The versions of a CRD. Objects stored in any other version cannot be converted."""

    def __init__(self, kind: str, api_versions: Collection[str]) -> None:
        self.api_versions = frozenset(api_versions)
        self._heads = tuple(
            f'{{"kind":"{kind}","apiVersion":"{version}",'.encode() for version in api_versions
        )
        """How this server's JSON of such objects begins, for a check without parsing."""

    def fault(self, raw: bytes) -> str:
        """Return why an object cannot be converted; "" if it can."""
        if raw.startswith(self._heads):
            return ""
        version = _OBJECT_DECODER.decode(raw).api_version
        if version in self.api_versions:
            return ""
        return f"{INVALID_VERSION}: {version[:_API_VERSION_CHARS_MAX]}"


def read_error(group: str, plural: str, unreadable: Sequence[Unreadable]) -> StorageReadError:
    """Return the error for a request that needs unreadable objects."""
    reported = unreadable[:KEYS_SHOWN_MAX]
    summary = "; ".join(f"{item.key}: {item.why}" for item in reported)
    if len(unreadable) > len(reported):
        summary += f"; and {len(unreadable) - len(reported)} more"
    causes = [
        {"reason": "UnexpectedServerResponse", "field": item.key, "message": item.why}
        for item in reported
    ]
    return StorageReadError(
        f"failed to read one or more {qualified(group, plural)} from the storage: {summary}"
        f" (restore what is missing, or delete with the option {UNSAFE_DELETE_OPTION})",
        details={"group": group, "kind": plural, "causes": causes},
    )
