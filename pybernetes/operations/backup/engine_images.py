"""The images of a saved cluster whose runtime is Docker or containerd, in the part `engine-images`.

An engine is shared with other programs, so only the images that objects name are saved.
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
from pybernetes.engine.core.references import parse
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.runtime.docker import loaded

from ..docker_loads import record_loaded
from ..images import ctr_images
from . import outside, parts

PART: Final = "engine-images"
LOADED_PART: Final = "loaded-images"
"""A JSON list of Docker's saved images that were loaded, not pulled. Older archives lack it."""
OCI_NAME: Final = "io.containerd.image.name"
DIFFERENT: Final = (
    "These tags name other images now than when they were saved. They were left alone, so the copy"
    " runs the current images. For the saved ones, remove the tags first, or add --runtime process:"
)
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")
_IMAGE: Final = re.compile(rb'"(?:image|reference)":"([!#-\[\]-~]+)"')


def named_in(value: bytes) -> set[str]:
    """Return the fully qualified images of a stored object."""
    return _qualified(each.decode() for each in _IMAGE.findall(value))


def _qualified(names: Iterable[str]) -> set[str]:
    found = set()
    for name in names:
        with suppress(ValueError):  # any field may be called `image`
            found.add(str(parse(name)))
    return found


def packed(spec: ClusterSpec, runtime: str, named: Collection[str]) -> parts.Frames:
    """Yield the frames of those `named` images that the engine has. Raises ClusterError."""
    export = (
        ("docker", "image", "save") if runtime == "docker" else (*ctr_images(spec), "export", "-")
    )
    tags = _tags(spec, runtime)
    names = sorted(tags.keys() & named)
    if not names:
        return
    for frame in parts.compressed(_output((*export, *names))):
        yield PART, frame
    loaded_names = [
        name
        for name in names
        if loaded.is_recorded(spec.image_store, parse(name), f"sha256:{tags[name]}")
    ]
    if loaded_names:
        for frame in parts.compressed([orjson.dumps(loaded_names)]):
            yield LOADED_PART, frame


def _tags(spec: ClusterSpec, runtime: str) -> dict[str, str]:
    """Return the engine's fully qualified tags, each with its image's digest."""
    docker = ("docker", "image", "ls", "--no-trunc", "--format={{.Repository}}:{{.Tag}} {{.ID}}")
    output = b"".join(
        _output(docker if runtime == "docker" else (*ctr_images(spec), "ls"))
    ).decode()
    rows = (line.partition(" ") for line in output.splitlines())
    return {
        name: digest[0]
        for tag, _, rest in rows
        if (digest := _DIGEST.search(rest))
        for name in _qualified([tag])
    }


def _output(command: Sequence[str]) -> Iterator[bytes]:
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

    A tag that an engine has is never moved, since other clusters and programs use it too.
    """
    from .. import images

    runtime = images.runtime_of(spec)
    present = _tags(spec, runtime) if runtime in ("docker", "cri") else {}
    with NamedTemporaryFile(dir=spec.data_dir, prefix="images.", suffix=".partial") as file:
        with parts.decoding():
            file.writelines(source.contents(PART))
        saved = remove_tags(file.file, present)
        if saved.keys() - present.keys():
            images.load_image(spec, file.name, "")
    differing = [name for name in saved.keys() & present.keys() if present[name] not in saved[name]]
    if runtime == "docker" and LOADED_PART in source.places:
        # The copy must not pull these either, although Docker had them before.
        with parts.decoding():
            loaded_names = orjson.loads(b"".join(source.contents(LOADED_PART)))
        record_loaded(spec, sorted(present.keys() & loaded_names))
    return outside.listing(DIFFERENT, sorted(differing))


def remove_tags(file: IO[bytes], unwanted: Collection[str]) -> dict[str, set[str]]:
    """Edit an image archive in place; return all tags that it had, with their images' digests.

    An engine reads either `manifest.json` or `index.json`, and identifies an image by the digest of
    its configuration or of its manifest. Raises ClusterError.
    """
    digests: dict[str, set[str]] = {}

    def is_wanted(tag: str, blob: str) -> bool:
        names = _qualified([tag])
        for name in names:
            digests.setdefault(name, set()).update(_DIGEST.findall(blob))
        return not any(name in unwanted for name in names)

    def manifest(entries: list[Json]) -> list[Json]:
        for each in entries:
            tags = each.get("RepoTags") or ()
            each["RepoTags"] = [tag for tag in tags if is_wanted(tag, each["Config"])]
        return [each for each in entries if each["RepoTags"]]

    def index(tree: Json) -> Json:
        tree["manifests"] = [
            each
            for each in tree["manifests"]
            if is_wanted(each.get("annotations", {}).get(OCI_NAME, ""), each["digest"])
        ]
        return tree

    edits: dict[str, Callable[[Any], Any]] = {"manifest.json": manifest, "index.json": index}
    file.seek(0)
    try:
        with tarfile.open(fileobj=file, mode="r:") as archive:
            members = [each for each in archive if each.name in edits]
        for member in members:
            file.seek(member.offset_data)
            edited = edits[member.name](orjson.loads(file.read(member.size)))
            file.seek(member.offset_data)
            file.write(orjson.dumps(edited).ljust(member.size))  # it can only have shrunk
    except (tarfile.TarError, ValueError, KeyError) as error:
        raise ClusterError(f"the archive's images are damaged: {error}") from error
    file.flush()
    return digests
