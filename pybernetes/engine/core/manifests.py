"""Parses the image manifests of a registry. Pure.

Source: OCI image specification, manifest.md, image-index.md and config.md; Docker's schema 2
differs only in its media types.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

from pybernetes.formats.go_json import fields
from pybernetes.formats.platforms import normalise
from pybernetes.primitives.dataclass import dataclass

from .references import DIGEST

ACCEPTED = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
DOCUMENT_BYTES_MAX = 4 << 20
"""The size limit of a manifest or config, as in registries."""
LAYERS_MAX = 127
"""Maximum layers per image: Docker's limit; the kernel accepts a few more."""
NAME_CHARACTERS = 24
"""Length of a layer directory name: 96 bits of the chain ID."""


class ImageError(Exception):
    """An image cannot be pulled or used; the message gives the reason."""


@dataclass(frozen=True, slots=True)
class Blob:
    """A content descriptor: digest and size."""

    digest: str
    size: int


@dataclass(frozen=True, slots=True)
class Manifest:
    """The config and layers of one image."""

    config: Blob
    layers: tuple[Blob, ...]
    """The layers, base layer first."""

    @property
    def size(self) -> int:
        """The image's size in the registry, in bytes."""
        return self.config.size + sum(each.size for each in self.layers)


def check_layer_count(count: int) -> None:
    """Raise ImageError if there are more layers than overlayfs can mount."""
    if count > LAYERS_MAX:
        raise ImageError(f"it has {count} layers, and at most {LAYERS_MAX} can be mounted")


def choose(document: Any, machine: str) -> Blob | None:
    """Select the platform's manifest from an image index; None if `document` is no index."""
    tree = _mapping(document)
    entries = [_mapping(each) for each in _sequence(tree.get("manifests", []))]
    if not entries and ("config" in tree or "manifests" not in tree):
        return None
    architecture, variant = normalise(machine)
    candidates = []
    for each in filter(None, entries):
        if not (platform := _mapping(each.get("platform"))):
            candidates.append(((False, ""), each))  # it fits every machine, as a last resort
            continue
        entry_architecture, entry_variant = normalise(
            str(platform.get("architecture")), str(platform.get("variant", ""))
        )
        is_linux = str(platform.get("os") or "linux").lower() == "linux"
        if is_linux and entry_architecture == architecture and entry_variant <= variant:
            candidates.append(((True, entry_variant or variant), each))
    if not candidates:
        platforms = sorted({_platform(each) for each in entries if each} - {"unknown/unknown"})
        raise ImageError(
            f"no match for platform in manifest: it has {', '.join(platforms) or 'nothing'}, and"
            f" this machine is linux/{architecture}"
        )
    return _blob(max(candidates, key=lambda each: each[0])[1])


def parse(document: Any) -> Manifest:
    """Parse an image manifest. Raises ImageError if it is invalid or has too many layers."""
    tree = _mapping(document)
    if tree.get("schemaversion") == 1:
        raise ImageError("manifest schema version 1 is not supported")
    if "config" not in tree:
        raise ImageError("the manifest lacks a config")
    layers = tuple(_blob(each) for each in _sequence(tree.get("layers", [])))
    check_layer_count(len(layers))
    return Manifest(_blob(tree["config"]), layers)


def diff_ids(config: Any, layers: int) -> tuple[str, ...]:
    """Return the digests of the uncompressed layers from an image config, base layer first."""
    raw_ids = _mapping(_mapping(config).get("rootfs")).get("diff_ids", [])
    ids = tuple(parse_digest(each) for each in _sequence(raw_ids))
    if len(ids) != layers:
        raise ImageError(
            f"the image config lists {len(ids)} layers, but the manifest lists {layers}"
        )
    return ids


def layer_names(ids: Sequence[str]) -> tuple[str, ...]:
    """Return the directory names of layers, derived from their chain IDs."""
    chain, names = "", []
    for each in ids:
        chain = digest_of(f"{chain} {each}".encode()) if chain else each
        names.append(chain.partition(":")[2][:NAME_CHARACTERS])
    return tuple(names)


def digest_of(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def _platform(entry: Any) -> str:
    platform = _mapping(entry.get("platform"))
    variant = f"/{platform['variant']}" if platform.get("variant") else ""
    return f"{platform.get('os')}/{platform.get('architecture')}{variant}"


def _blob(tree: Any) -> Blob:
    descriptor = _mapping(tree)
    size = descriptor.get("size")
    if not isinstance(size, int) or size < 0:
        raise ImageError(f"invalid size {size!r} in the manifest")
    return Blob(parse_digest(descriptor.get("digest")), size)


def parse_digest(text: Any) -> str:
    if not isinstance(text, str) or not DIGEST.fullmatch(text):
        raise ImageError(f"{text!r} is not a supported digest (sha256)")
    return text


def _mapping(tree: Any) -> Mapping[str, Any]:
    if not isinstance(tree, Mapping | None):
        raise ImageError("the manifest is malformed")
    return fields(tree)


def _sequence(tree: Any) -> Sequence[Any]:
    if not isinstance(tree, list):
        raise ImageError("the manifest is malformed")
    return tree
