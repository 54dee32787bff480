"""The images of a saved cluster whose runtime is Docker or containerd, in the part `engine-images`.

An engine is shared with other programs, so only the images that objects name are saved.
"""

import re
import subprocess
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from tempfile import NamedTemporaryFile, TemporaryFile
from typing import Final

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.services.nodeagent.core.images.references import parse

from . import parts

PART: Final = "engine-images"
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
    if runtime == "docker":
        listing = ["docker", "image", "ls", "--format={{.Repository}}:{{.Tag}}"]
        export = ["docker", "image", "save"]
    else:
        ctr = ("ctr", "-a", spec.cri_socket.removeprefix("unix://"), "-n", "k8s.io", "images")
        listing, export = [*ctr, "ls", "--quiet"], [*ctr, "export", "-"]
    present = _qualified(b"".join(_output(listing)).decode().split())
    if names := sorted(present.intersection(named)):
        for frame in parts.compressed(_output((*export, *names))):
            yield PART, frame


def _output(command: Sequence[str]) -> Iterator[bytes]:
    with TemporaryFile() as errors:
        try:
            child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors)
        except FileNotFoundError:
            raise ClusterError(f"cannot save the images: {command[0]} is not installed") from None
        with child:
            assert child.stdout is not None
            yield from iter(partial(child.stdout.read, parts.FRAME_BYTES), b"")
        if child.returncode:
            errors.seek(0)
            cause = errors.read().decode(errors="replace").strip()
            raise ClusterError(f"cannot save the images: {command[0]}: {cause}")


def load(spec: ClusterSpec, source: parts.Source) -> None:
    """Load the images into a cluster of any runtime. Raises ClusterError, OSError."""
    from ..images import load_image

    with NamedTemporaryFile(dir=spec.data_dir, prefix="images.", suffix=".partial") as file:
        with parts.decoding():
            file.writelines(source.contents(PART))
        file.flush()
        load_image(spec, file.name, "")
