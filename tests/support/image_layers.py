"""Builds small container images for tests: layers, configurations and manifests."""

import gzip
import hashlib
import io
import json
import os
import shutil
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from pathlib import Path
from typing import Any

from examples.demo_image import shared_libraries
from pybernetes.formats.platforms import go_architecture
from pybernetes.primitives.dataclass import dataclass

ARCHITECTURE = go_architecture(os.uname().machine)
OCI = "application/vnd.oci.image"
APPLETS = ("sh", "cat", "echo", "env", "id", "ls", "sleep", "stat", "touch", "true")


@dataclass(frozen=True, slots=True)
class Entry:
    """One file of a layer; `kind` is one of tarfile's types."""

    name: str
    content: bytes = b""
    kind: bytes = tarfile.REGTYPE
    mode: int = 0o644
    owner: int = 0
    link: str = ""
    size: int | None = None
    """The size in the tar header; None for the actual size."""
    xattrs: Mapping[str, str] = field(default_factory=dict)
    device: tuple[int, int] = (0, 0)


def folder(name: str, mode: int = 0o755, owner: int = 0) -> Entry:
    """Return a directory."""
    return Entry(name, kind=tarfile.DIRTYPE, mode=mode, owner=owner)


def link(name: str, target: str) -> Entry:
    """Return a symbolic link."""
    return Entry(name, kind=tarfile.SYMTYPE, mode=0o777, link=target)


def layer(*entries: Entry) -> bytes:
    """Return a tar archive."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for each in entries:
            member = tarfile.TarInfo(each.name)
            member.type = each.kind
            member.mode = each.mode
            member.linkname = each.link
            member.uid = member.gid = each.owner
            member.size = len(each.content) if each.size is None else each.size
            member.devmajor, member.devminor = each.device
            member.mtime = 1_000_000_000
            member.pax_headers = {f"SCHILY.xattr.{key}": text for key, text in each.xattrs.items()}
            archive.write(member.tobuf(tar.format))  # `addfile` would enforce the declared size
            archive.write(each.content)
            archive.write(b"\0" * (-len(each.content) % tarfile.BLOCKSIZE))
            tar.offset = archive.tell()
    return archive.getvalue()


def host_file(path: Path) -> Entry:
    """Return a copy of a file of the host, at the same path."""
    return Entry(str(path).lstrip("/"), path.read_bytes(), mode=0o755)


def host_libraries(programs: list[Path]) -> Iterator[Entry]:
    """Yield the shared libraries that programs of the host link."""
    return (host_file(Path(each)) for each in sorted(shared_libraries(programs)))


def host_programs(*names: str | Path) -> Iterator[Entry]:
    """Yield programs of the host in /bin, and their shared libraries."""
    paths = [Path(shutil.which(name) or name) for name in names]
    yield from (Entry(f"bin/{each.name}", each.read_bytes(), mode=0o755) for each in paths)
    yield from host_libraries(paths)


def busybox_program() -> Path:
    """Return the busybox on the PATH."""
    if (path := shutil.which("busybox")) is None:
        raise FileNotFoundError("busybox is not on the PATH: install busybox-static")
    return Path(path)


def busybox() -> bytes:
    """Return a layer with a shell. Needs Debian's busybox-static."""
    program = busybox_program().read_bytes()
    links = [link(f"bin/{name}", "busybox") for name in APPLETS]
    return layer(folder("bin"), Entry("bin/busybox", program, mode=0o755), *links)


def digest_of(data: bytes) -> str:
    """Return the OCI digest of the data."""
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


@dataclass(frozen=True, slots=True)
class Image:
    """An image as stored in a registry."""

    config: bytes
    blobs: tuple[bytes, ...]
    """The compressed layers, lowest first."""

    @property
    def manifest(self) -> bytes:
        """The OCI manifest."""
        return _json(
            {
                "schemaVersion": 2,
                "mediaType": f"{OCI}.manifest.v1+json",
                "config": describe(self.config, f"{OCI}.config.v1+json"),
                "layers": [describe(each, f"{OCI}.layer.v1.tar+gzip") for each in self.blobs],
            }
        )


def image(
    *layers: bytes, packed: Iterable[bytes] = (), architecture: str = ARCHITECTURE, **config: Any
) -> Image:
    """Return an image of these layers; `packed` are their compressed blobs, gzip by default."""
    tree = {
        "os": "linux",
        "architecture": architecture,
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [digest_of(each) for each in layers]},
    }
    return Image(_json(tree), tuple(packed) or tuple(gzip.compress(each, 1) for each in layers))


def archive(name: str, *layers: bytes, aliases: Iterable[str] = (), **config: Any) -> bytes:
    """Return an image of these layers as `docker save` writes it."""
    files = {f"{number}.tar": each for number, each in enumerate(layers)}
    manifest = [{"Config": "config.json", "RepoTags": [name, *aliases], "Layers": list(files)}]
    files["config.json"] = image(*layers, packed=layers, **config).config
    files["manifest.json"] = _json(manifest)
    return layer(*(Entry(path, content) for path, content in files.items()))


def describe(data: bytes, media_type: str, **more: Any) -> dict[str, Any]:
    """Return the OCI descriptor of the data."""
    return {"mediaType": media_type, "digest": digest_of(data), "size": len(data), **more}


def index(images: Mapping[str, Image]) -> bytes:
    """Return an OCI image index with one manifest per architecture."""
    manifests = [
        describe(
            each.manifest,
            f"{OCI}.manifest.v1+json",
            platform={"os": "linux", "architecture": architecture},
        )
        for architecture, each in images.items()
    ]
    tree = {"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": manifests}
    return _json(tree)


def _json(tree: Any) -> bytes:
    return json.dumps(tree).encode()
