"""Parses the image manifests of a registry. Pure.

Source: OCI image specification, manifest.md, image-index.md and config.md; Docker's schema 2
differs only in its media types.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

from pybernetes.formats.platforms import normalise
from pybernetes.primitives.dataclass import dataclass

from .references import DIGEST

ACCEPTED = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
LAYERS_MAX = 127
"""Maximum layers per image: Docker's limit; the kernel accepts a few more."""
NAME_CHARACTERS = 24
"""Length of a layer directory name: 96 bits of the chain ID; 127 fit into one mount option."""


class ImageError(Exception):
    """An image cannot be pulled or used; the message gives the reason."""


class UnpackForbidden(ImageError):
    """The host does not let the process that unpacks a layer confine itself."""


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
    entries = _mapping(document).get("manifests")
    if entries is None:
        return None
    architecture, variant = normalise(machine)
    candidates = []
    for each in _sequence(entries):
        platform = _mapping(each.get("platform") or {"os": "linux", "architecture": architecture})
        entry_architecture, entry_variant = normalise(
            str(platform.get("architecture")), str(platform.get("variant") or "")
        )
        if (platform.get("os"), entry_architecture) == (
            "linux",
            architecture,
        ) and entry_variant <= variant:
            candidates.append((entry_variant or variant, _blob(each)))
    if not candidates:
        platforms = sorted({_platform(each) for each in entries} - {"unknown/unknown"})
        raise ImageError(
            f"no match for platform in manifest: it has {', '.join(platforms) or 'nothing'}, and"
            f" this machine is linux/{architecture}"
        )
    best = max(entry_variant for entry_variant, _ in candidates)
    return next(blob for entry_variant, blob in candidates if entry_variant == best)


def parse(document: Any) -> Manifest:
    """Parse an image manifest. Raises ImageError if it is invalid or has too many layers."""
    tree = _mapping(document)
    if tree.get("schemaVersion") == 1:
        raise ImageError("manifest schema version 1 is not supported")
    if "config" not in tree or "layers" not in tree:
        raise ImageError("the manifest lacks config or layers")
    layers = tuple(_blob(each) for each in _sequence(tree["layers"]))
    check_layer_count(len(layers))
    return Manifest(_blob(tree["config"]), layers)


def diff_ids(config: Any, layers: int) -> tuple[str, ...]:
    """Return the digests of the uncompressed layers from an image config, base layer first."""
    raw_ids = _mapping(_mapping(config).get("rootfs") or {}).get("diff_ids") or []
    ids = tuple(_digest(each) for each in _sequence(raw_ids))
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
    platform = _mapping(entry).get("platform") or {}
    variant = f"/{platform['variant']}" if platform.get("variant") else ""
    return f"{platform.get('os')}/{platform.get('architecture')}{variant}"


def _blob(tree: Any) -> Blob:
    size = _mapping(tree).get("size")
    if not isinstance(size, int) or size < 0:
        raise ImageError(f"invalid size {size!r} in the manifest")
    return Blob(_digest(tree.get("digest")), size)


def _digest(text: Any) -> str:
    if not isinstance(text, str) or not DIGEST.fullmatch(text):
        raise ImageError(f"{text!r} is not a supported digest (sha256)")
    return text


def _mapping(tree: Any) -> Mapping[str, Any]:
    if not isinstance(tree, Mapping):
        raise ImageError("the manifest is malformed")
    return tree


def _sequence(tree: Any) -> Sequence[Any]:
    if not isinstance(tree, list):
        raise ImageError("the manifest is malformed")
    return tree
