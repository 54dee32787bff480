"""Builds an image with Python, for tests on machines without a registry."""

import io
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Iterator
from pathlib import Path

from .image_layers import busybox_program

IMAGE = "python:3.14-slim"
"""The image that the examples use; tests build it locally instead of pulling it."""

ENV = ("PATH=/usr/local/bin:/usr/bin:/bin", "LD_LIBRARY_PATH=/usr/local/lib:/lib")

SKIPPED = re.compile(
    r"/(site-packages|dist-packages|test|tests|idlelib|tkinter|turtledemo|ensurepip|lib2to3"
    r"|distutils|pydoc_data|config-[^/]+)(/|$)|\.opt-\d\.pyc$"
)
"""Bytecode is kept: without it, a container spends half a second on importing http.server."""


def ensure_python_image() -> None:
    """Build the image from the running Python and busybox, unless Docker already has it."""
    exit_code = subprocess.run(
        ["docker", "image", "inspect", IMAGE], capture_output=True, check=False
    ).returncode
    if exit_code == 0:
        return
    subprocess.run(
        [
            "docker",
            "import",
            *(word for change in ENV for word in ("--change", f"ENV {change}")),
            *("--change", 'CMD ["python3"]', "-", IMAGE),
        ],
        input=python_layer(),
        capture_output=True,
        check=True,
    )


def python_layer() -> bytes:
    """Return the files of the image as an archive."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for source, target in _content():
            tar.add(source.resolve(), target, recursive=False)
        links = {"python3": "/usr/local/bin/python3", "sh": "busybox", "tar": "busybox"}
        for name, target in links.items():
            link = tarfile.TarInfo(f"bin/{name}")
            link.type = tarfile.SYMTYPE
            link.linkname = target
            tar.addfile(link)
        scratch = tarfile.TarInfo("tmp")
        scratch.type = tarfile.DIRTYPE
        scratch.mode = 0o1777
        tar.addfile(scratch)
    return archive.getvalue()


def _content() -> Iterator[tuple[Path, str]]:
    """Yield (source, target) of the interpreter, standard library, shared libraries and busybox."""
    base = Path(sys.base_prefix)
    interpreter = Path(os.path.realpath(sys.executable))
    yield interpreter, "usr/local/bin/python3"
    stdlib = Path(sysconfig.get_path("stdlib", vars={"installed_base": str(base)}))
    name = f"usr/local/lib/python{sys.version_info.major}.{sys.version_info.minor}"
    binaries = [interpreter]
    for path in sorted(stdlib.rglob("*")):
        relative = path.relative_to(stdlib)
        if SKIPPED.search(f"/{relative}") or not path.is_file():
            continue
        yield path, f"{name}/{relative}"
        if path.suffix == ".so":
            binaries.append(path)
    libraries = {  # conda and uv builds resolve their libraries relative to the linking binary
        f"usr/local/lib/{Path(each).name}" if "/../" in each else each.lstrip("/"): Path(each)
        for each in sorted(shared_libraries(binaries))
    }
    for target, library in libraries.items():
        yield library, target
    yield busybox_program(), "bin/busybox"


def shared_libraries(binaries: list[Path]) -> set[str]:
    """Return the shared libraries that the binaries link, loader included."""
    result = subprocess.run(
        ["ldd", *map(str, binaries)], capture_output=True, text=True, check=False
    )
    linked = set(re.findall(r"(/[^\s:()]+\.so[^\s:()]*) \(0x", result.stdout))
    libgcc = {str(Path(each).with_name("libgcc_s.so.1")) for each in linked}
    return linked | set(filter(os.path.exists, libgcc))
