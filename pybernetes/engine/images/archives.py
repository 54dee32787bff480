"""Image archives from `docker save` and `podman save`, and OCI layouts, compressed or not.

Source: OCI image specification, image-layout.md; Docker's format adds a manifest.json.
"""

import json
import tarfile
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from shutil import copyfileobj
from tempfile import TemporaryFile
from typing import IO, Any

from pybernetes.primitives.dataclass import dataclass

from ..core import manifests
from ..core.manifests import Blob, ImageError, Manifest
from ..core.references import parse
from .add import add_image
from .store import UnpackingStore
from .tar_format import CHUNK_BYTES, decompress

DOCKER, OCI = "manifest.json", "index.json"
FULL_NAME = "io.containerd.image.name"
SHORT_NAME = "org.opencontainers.image.ref.name"
"""The OCI annotation that holds either a full image reference or only a tag."""
DOCUMENT_BYTES_MAX = 4 << 20

Open = Callable[[str], IO[bytes]]
"""Opens a file in an archive by name; raises KeyError if it is missing."""


@dataclass(frozen=True, slots=True)
class ArchivedImage:
    """An image in an archive."""

    names: tuple[str, ...]
    """The image's fully qualified names; may be empty."""
    manifest: Manifest
    """A blob's `digest` holds either its digest or its file name in the archive."""
    config: Any


class Archive:
    """An open image archive."""

    def __init__(self, open: Open, machine: str) -> None:
        self._open = open
        self._machine = machine

    def images(self) -> Iterator[ArchivedImage]:
        """Yield every image for this machine. Raises ImageError."""
        try:
            entries = self._read(DOCKER)
        except KeyError:
            yield from self._layout()
            return
        for each in entries:
            manifests.check_layer_count(len(each["Layers"]))
            layers = tuple(Blob(name, self._size(name)) for name in each["Layers"])
            with self._open(each["Config"]) as file:
                data = file.read(DOCUMENT_BYTES_MAX)
            config = Blob(manifests.digest_of(data), len(data))
            names = tuple(str(parse(tag)) for tag in each.get("RepoTags") or ())
            yield ArchivedImage(names, Manifest(config, layers), json.loads(data))

    def _layout(self) -> Iterator[ArchivedImage]:
        """Yield the images of an OCI layout: those with a name, or the one for this machine."""
        try:
            index = self._read(OCI)
        except KeyError:
            raise ImageError(f"the archive contains neither {DOCKER} nor {OCI}") from None
        named_manifests = [
            each for each in index["manifests"] if _name(each.get("annotations") or {})
        ]
        for each in named_manifests or [index]:
            names = _name(each.get("annotations") or {})
            document = self._blob(each["digest"]) if named_manifests else each
            while (platform_manifest := manifests.choose(document, self._machine)) is not None:
                document = self._blob(platform_manifest.digest)
            manifest = manifests.parse(document)
            yield ArchivedImage(names, manifest, self._blob(manifest.config.digest))

    async def content(self, blob: Blob) -> AsyncGenerator[bytes, None]:
        """Yield a blob's data in chunks."""
        with self._open(_blob_path(blob.digest)) as file:
            while data := file.read(CHUNK_BYTES):
                yield data

    def _blob(self, digest: str) -> Any:
        try:
            return self._read(_blob_path(digest), digest)
        except KeyError:
            raise ImageError(f"{digest} is missing from the archive") from None

    def _read(self, name: str, digest: str = "") -> Any:
        with self._open(name) as file:
            data = file.read(DOCUMENT_BYTES_MAX)
        if digest and manifests.digest_of(data) != digest:
            raise ImageError(f"{name} is damaged")
        return json.loads(data)

    def _size(self, name: str) -> int:
        with self._open(name) as file:
            return file.seek(0, 2)


async def load(store: UnpackingStore, path: Path, machine: str, name: str = "") -> list[str]:
    """Load an archive's images into the store; return their names. Raises ImageError.

    `name` overrides the name of a single-image archive.
    """
    loaded: list[str] = []
    with open_archive(path, machine) as archive:
        for each in archive.images():
            names = (str(parse(name)),) if name else each.names
            if not names:
                raise ImageError("the image has no name in its archive: set one with --as")
            await add_image(store, each.manifest, each.config, names, archive.content)
            loaded += names
    return loaded


@contextmanager
def open_archive(path: Path, machine: str) -> Iterator[Archive]:
    """Open an archive: a directory or a tar file, possibly compressed. Raises ImageError."""
    with ExitStack() as stack:
        if path.is_dir():
            yield Archive(partial(_in_directory, path), machine)
            return
        file: IO[bytes] = stack.enter_context(path.open("rb"))
        magic = file.read(4)
        file.seek(0)
        if (stream := decompress(file, magic)) is not file:
            decompressed = stack.enter_context(TemporaryFile())
            copyfileobj(stream, decompressed, CHUNK_BYTES)
            decompressed.seek(0)
            file = decompressed
        try:
            tar = stack.enter_context(tarfile.open(fileobj=file, mode="r:"))
        except tarfile.TarError as error:
            raise ImageError(f"{path} is not an image archive: {error}") from error
        yield Archive(partial(_in_tar, tar), machine)


def _in_directory(root: Path, name: str) -> IO[bytes]:
    path = (root / name).resolve()
    try:
        if not path.is_relative_to(root.resolve()):
            raise ImageError(f"{name} points outside {root}")
        return path.open("rb")
    except FileNotFoundError as error:
        raise KeyError(name) from error


def _in_tar(tar: tarfile.TarFile, name: str) -> IO[bytes]:
    """Open a tar member; Docker stores a duplicate layer as a link."""
    try:
        file = tar.extractfile(name)
    except KeyError:
        file = tar.extractfile(f"./{name}")  # a tar of a whole directory
    if file is None:
        raise KeyError(name)
    return file


def _blob_path(digest: str) -> str:
    """Return a blob's path in an OCI layout; file names are returned unchanged."""
    return f"blobs/{digest.replace(':', '/')}" if digest.startswith("sha256:") else digest


def _name(annotations: Mapping[str, str]) -> tuple[str, ...]:
    short = annotations.get(SHORT_NAME, "")
    name = annotations.get(FULL_NAME) or (short if "/" in short or ":" in short else "")
    return (str(parse(name)),) if name else ()
