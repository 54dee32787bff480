"""Saves and loads the images of a cluster whose runtime is Docker or containerd (the "engine").

The engine's own image archive becomes the part `engine-images`. An engine is shared with other
programs, so only the images that the cluster's objects refer to are saved.
"""

import re
import subprocess
import tarfile
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from tempfile import NamedTemporaryFile, TemporaryFile
from typing import IO, Any, Final

import orjson

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core import references
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.runtime.docker import loaded

from ..images.docker_loads import record_loaded
from ..images.loading import ctr_images
from ..images.local_images import EngineImage
from . import outside, parts

PART: Final = "engine-images"
LOADED_PART: Final = "loaded-images"
"""A JSON list of Docker's saved images that were loaded, not pulled. Older archives lack it."""
OCI_NAME: Final = "io.containerd.image.name"
DIFFERENT_IMAGES_HEADING: Final = (
    "These tags name other images now than when they were saved. They were left alone, so the copy"
    " runs the current images. For the saved ones, remove the tags first, or add --runtime process:"
)
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")
_IMAGE_FIELD: Final = re.compile(rb'"(?:image|reference)":"([!#-\[\]-~]+)"')
"""A JSON field that may name an image. Its value is printable ASCII without escapes."""


def named_in(value: bytes) -> set[str]:
    """Return the fully qualified images of a stored object."""
    return _qualified_names(name.decode() for name in _IMAGE_FIELD.findall(value))


def _qualified_names(names: Iterable[str]) -> set[str]:
    qualified = set()
    for name in names:
        with suppress(ValueError):  # any field may be called `image`
            qualified.add(str(references.parse(name)))
    return qualified


def pack(spec: ClusterSpec, runtime: str, wanted_images: Collection[str]) -> parts.Frames:
    """Yield the frames of those `wanted_images` that the engine has. Raises ClusterError."""
    if runtime == "docker":
        export_command = ["docker", "image", "save"]
    else:
        export_command = [*ctr_images(spec), "export", "-"]
    digest_by_tag = _list_tags(spec, runtime)
    names = sorted(digest_by_tag.keys() & wanted_images)
    if not names:
        return
    for frame in parts.compress(_stream_output((*export_command, *names))):
        yield PART, frame
    loaded_names = [
        name
        for name in names
        if loaded.is_recorded(
            spec.image_store, references.parse(name), f"sha256:{digest_by_tag[name]}"
        )
    ]
    if loaded_names:
        for frame in parts.compress([orjson.dumps(loaded_names)]):
            yield LOADED_PART, frame


def _list_tags(spec: ClusterSpec, runtime: str) -> dict[str, str]:
    """Return the engine's fully qualified tags, each with its image's digest."""
    if runtime == "docker":
        command = [
            "docker",
            "image",
            "ls",
            "--no-trunc",
            "--format={{.Repository}}:{{.Tag}} {{.ID}}",
        ]
    else:
        command = [*ctr_images(spec), "ls"]
    digests = {}
    for line in b"".join(_stream_output(command)).decode().splitlines():
        tag, _, other_columns = line.partition(" ")
        if digest := _DIGEST.search(other_columns):
            for name in _qualified_names([tag]):
                digests[name] = digest[0]
    return digests


def _stream_output(command: Sequence[str]) -> Iterator[bytes]:
    """Run a command, and yield its output in chunks. Raises ClusterError."""
    with TemporaryFile() as errors:
        try:
            child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors)
        except FileNotFoundError:
            raise ClusterError(f"cannot read the images: {command[0]} is not installed") from None
        with child:
            assert child.stdout is not None
            yield from iter(partial(child.stdout.read, parts.FRAME_BYTES), b"")
        if child.returncode:
            errors.seek(0)
            cause = errors.read().decode(errors="replace").strip()
            raise ClusterError(f"cannot read the images: {command[0]}: {cause}")


def load(spec: ClusterSpec, source: parts.Source) -> list[str]:
    """Load the images into a cluster of any runtime; return warnings. Raises ClusterError, OSError.

    A tag that the engine already has keeps its current image, since other clusters and programs use
    it too. A warning lists the tags for which the archive has a different image.
    """
    from ..images import loading

    runtime = loading.runtime_of(spec)
    engine_digests = _list_tags(spec, runtime) if runtime in ("docker", "cri") else {}
    with NamedTemporaryFile(dir=spec.data_dir, prefix="images.", suffix=".partial") as file:
        with parts.decoding():
            file.writelines(source.contents(PART))
        archive_digests = remove_tags(file.file, unwanted=engine_digests)
        has_new_tags = bool(archive_digests.keys() - engine_digests.keys())
        if has_new_tags:
            loading.load_image(spec, file.name, name="")
    differing_tags = [
        name
        for name in archive_digests.keys() & engine_digests.keys()
        if engine_digests[name] not in archive_digests[name]
    ]
    if runtime == "docker" and LOADED_PART in source.places:  # the archive has that part
        # Images that were loaded by hand must not be pulled. Record that also for the ones that
        # were skipped above because Docker already had them.
        with parts.decoding():
            loaded_names = orjson.loads(b"".join(source.contents(LOADED_PART)))
        present_names = sorted(engine_digests.keys() & loaded_names)
        record_loaded(spec, [EngineImage("docker", name) for name in present_names])
    return outside.listing(DIFFERENT_IMAGES_HEADING, sorted(differing_tags))


def remove_tags(file: IO[bytes], unwanted: Collection[str]) -> dict[str, set[str]]:
    """Remove tags from an image archive in place; return all its former tags with their digests.

    An engine reads either `manifest.json` or `index.json`, and identifies an image by the digest of
    its configuration or of its manifest. Raises ClusterError.
    """
    digests: dict[str, set[str]] = {}

    def record_tag(tag: str, blob: str) -> bool:
        """Add a tag to `digests`; return whether it stays in the archive."""
        names = _qualified_names([tag])
        for name in names:
            digests.setdefault(name, set()).update(_DIGEST.findall(blob))
        return not any(name in unwanted for name in names)

    def edit_manifest(entries: list[Json]) -> list[Json]:
        for entry in entries:
            tags = entry.get("RepoTags") or ()
            entry["RepoTags"] = [tag for tag in tags if record_tag(tag, entry["Config"])]
        return [entry for entry in entries if entry["RepoTags"]]

    def edit_index(index: Json) -> Json:
        index["manifests"] = [
            entry
            for entry in index["manifests"]
            if record_tag(entry.get("annotations", {}).get(OCI_NAME, ""), entry["digest"])
        ]
        return index

    edits: dict[str, Callable[[Any], Any]] = {
        "manifest.json": edit_manifest,
        "index.json": edit_index,
    }
    file.seek(0)
    try:
        with tarfile.open(fileobj=file, mode="r:") as archive:
            members = [member for member in archive if member.name in edits]
        for member in members:
            file.seek(member.offset_data)
            edited = edits[member.name](orjson.loads(file.read(member.size)))
            file.seek(member.offset_data)
            # The JSON can only have shrunk. Padding it with spaces keeps the tar header valid.
            file.write(orjson.dumps(edited).ljust(member.size))
    except (tarfile.TarError, ValueError, KeyError) as error:
        raise ClusterError(f"the archive's images are damaged: {error}") from error
    file.flush()
    return digests
