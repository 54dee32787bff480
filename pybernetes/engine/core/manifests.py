"""Parses the image manifests of a registry. Pure.

Source: OCI image specification, manifest.md, image-index.md and config.md; Docker's schema 2
differs only in its media types.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from pybernetes.formats.go_json import fields
from pybernetes.formats.platforms import normalise
from pybernetes.primitives.dataclass import dataclass

from .references import DIGEST

MEDIA_TYPES = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
ATTESTATION_PLATFORM = "unknown/unknown"
"""The platform of the entries of an index that are not images."""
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
        return self.config.size + sum(layer.size for layer in self.layers)


def check_layer_count(count: int) -> None:
    """Raise ImageError if there are more layers than overlayfs can mount."""
    if count > LAYERS_MAX:
        raise ImageError(f"it has {count} layers, and at most {LAYERS_MAX} can be mounted")


def choose(document: Any, machine: str) -> Blob | None:
    """Select a machine's manifest from an image index; None if `document` is no index.

    `machine` is a processor's name, such as `x86_64`. Raises ImageError if no entry suits it.
    """
    index = _require_fields(document)
    entries = [_require_fields(entry) for entry in _require_list(index.get("manifests", []))]
    is_index = bool(entries) or ("manifests" in index and "config" not in index)
    if not is_index:
        return None
    entries = [entry for entry in entries if entry]  # drops `null` and `{}`
    entries_by_fit: dict[_Fit, Mapping[str, Any]] = {}
    for entry in entries:
        fit = _rate_platform(_require_fields(entry.get("platform")), machine)
        if fit is not None:
            entries_by_fit.setdefault(fit, entry)  # the first of equals wins
    if entries_by_fit:
        return _parse_blob(entries_by_fit[max(entries_by_fit)])
    architecture, _variant = normalise(machine)
    platforms = sorted({_platform_name(entry) for entry in entries} - {ATTESTATION_PLATFORM})
    raise ImageError(
        f"no match for platform in manifest: it has {', '.join(platforms) or 'nothing'}, and"
        f" this machine is linux/{architecture}"
    )


class _Fit(NamedTuple):
    """How well an entry of an index suits a machine; greater is better."""

    has_platform: bool
    variant: str
    """The processor variant, such as `v7`. A newer one is greater as text."""


def _rate_platform(platform: Mapping[str, Any], machine: str) -> _Fit | None:
    """Rate an image's platform; None if the machine cannot run the image."""
    if not platform:  # such an image suits every machine, as a last resort
        return _Fit(has_platform=False, variant="")
    # A machine also runs the images for older variants of its architecture.
    machine_architecture, machine_variant = normalise(machine)
    architecture, variant = normalise(
        str(platform.get("architecture")), str(platform.get("variant", ""))
    )
    is_linux = str(platform.get("os") or "linux").lower() == "linux"
    if is_linux and architecture == machine_architecture and variant <= machine_variant:
        return _Fit(has_platform=True, variant=variant or machine_variant)
    return None


def parse(document: Any) -> Manifest:
    """Parse an image manifest. Raises ImageError if it is invalid or has too many layers."""
    manifest_fields = _require_fields(document)
    if manifest_fields.get("schemaversion") == 1:
        raise ImageError("manifest schema version 1 is not supported")
    if "config" not in manifest_fields:
        raise ImageError("the manifest lacks a config")
    layers = tuple(_parse_blob(layer) for layer in _require_list(manifest_fields.get("layers", [])))
    check_layer_count(len(layers))
    return Manifest(_parse_blob(manifest_fields["config"]), layers)


def diff_ids(config: Any, layer_count: int) -> tuple[str, ...]:
    """Return the digests of the uncompressed layers from an image config, base layer first."""
    rootfs = _require_fields(config).get("rootfs")
    raw_ids = _require_fields(rootfs).get("diff_ids", [])
    ids = tuple(parse_digest(raw_id) for raw_id in _require_list(raw_ids))
    if len(ids) != layer_count:
        raise ImageError(
            f"the image config lists {len(ids)} layers, but the manifest lists {layer_count}"
        )
    return ids


def layer_names(ids: Sequence[str]) -> tuple[str, ...]:
    """Return the directory names of the layers with these diff IDs, base layer first.

    A name is the start of the chain ID, which identifies a layer together with all below it.
    """
    names = []
    chain_id = ""
    for diff_id in ids:
        chain_id = digest_of(f"{chain_id} {diff_id}".encode()) if chain_id else diff_id
        _algorithm, _, hex_digest = chain_id.partition(":")
        names.append(hex_digest[:NAME_CHARACTERS])
    return tuple(names)


def digest_of(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def _platform_name(entry: Any) -> str:
    platform = _require_fields(entry.get("platform"))
    variant = f"/{platform['variant']}" if platform.get("variant") else ""
    return f"{platform.get('os')}/{platform.get('architecture')}{variant}"


def _parse_blob(value: Any) -> Blob:
    descriptor = _require_fields(value)
    size = descriptor.get("size")
    if not isinstance(size, int) or size < 0:
        raise ImageError(f"invalid size {size!r} in the manifest")
    return Blob(parse_digest(descriptor.get("digest")), size)


def parse_digest(text: Any) -> str:
    """Return a valid digest unchanged. Raises ImageError."""
    if not isinstance(text, str) or not DIGEST.fullmatch(text):
        raise ImageError(f"{text!r} is not a supported digest (sha256)")
    return text


def _require_fields(value: Any) -> Mapping[str, Any]:
    """Return a JSON object's members under lower-case names, because Go ignores their case.

    null counts as an empty object. Raises ImageError for any other value.
    """
    if not isinstance(value, Mapping | None):
        raise ImageError("the manifest is malformed")
    return fields(value)


def _require_list(value: Any) -> Sequence[Any]:
    if not isinstance(value, list):
        raise ImageError("the manifest is malformed")
    return value
