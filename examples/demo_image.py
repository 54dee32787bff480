"""Builds a container image from the Python that runs this program, without a registry."""

import os
import re
import subprocess
import sys
import sysconfig
import tarfile
from collections.abc import Iterator
from pathlib import Path

from pybernetes.linux.temporary import temporary_directory
from pybernetes.operations.faults import service_faults

VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
IMAGE = f"localhost/host-python:{VERSION}"
ENV = ("PATH=/usr/local/bin:/usr/bin:/bin", "LD_LIBRARY_PATH=/usr/local/lib:/lib")
SKIPPED = re.compile(
    r"/(site-packages|dist-packages|test|tests|idlelib|tkinter|turtledemo|ensurepip|lib2to3"
    r"|distutils|pydoc_data|config-[^/]+)(/|$)|\.opt-\d\.pyc$"
)
"""Bytecode is kept: without it, a container spends half a second on importing http.server."""


def build_image(data_dir: Path) -> str:
    """Build the image for the nodes of a cluster, and return its name. Raises ClusterError."""
    with temporary_directory(prefix="pybernetes-demo-") as context:
        with tarfile.open(context / "python.tar", "w") as archive:
            add_python(archive)
        dockerfile = f"FROM scratch\nADD python.tar /\nENV {' '.join(ENV)}\n"
        (context / "Dockerfile").write_text(dockerfile)
        service_faults.run("build", f"--data-dir={data_dir}", f"--tag={IMAGE}", str(context))
    return IMAGE


def add_python(archive: tarfile.TarFile) -> None:
    """Add the interpreter, its standard library and their shared libraries to an archive."""
    for source, target in _python_files():
        archive.add(source.resolve(), target, recursive=False)


def _python_files() -> Iterator[tuple[Path, str]]:
    """Yield each file with its path in the image."""
    interpreter = Path(os.path.realpath(sys.executable))
    yield interpreter, "usr/local/bin/python3"
    stdlib = Path(sysconfig.get_path("stdlib", vars={"installed_base": sys.base_prefix}))
    binaries = [interpreter]
    for path in sorted(stdlib.rglob("*")):
        relative = path.relative_to(stdlib)
        if SKIPPED.search(f"/{relative}") or not path.is_file():
            continue
        yield path, f"usr/local/lib/python{VERSION}/{relative}"
        if path.suffix == ".so":
            binaries.append(path)
    libraries = {_path_in_image(path): Path(path) for path in sorted(shared_libraries(binaries))}
    for target, library in libraries.items():
        yield library, target


def _path_in_image(library: str) -> str:
    # The builds of conda and uv find their libraries relative to the binary that links them.
    is_relative = "/../" in library
    return f"usr/local/lib/{Path(library).name}" if is_relative else library.lstrip("/")


def shared_libraries(binaries: list[Path]) -> set[str]:
    """Return the shared libraries that the binaries link, loader included."""
    result = subprocess.run(
        ["ldd", *map(str, binaries)], capture_output=True, text=True, check=False
    )
    linked = set(re.findall(r"(/[^\s:()]+\.so[^\s:()]*) \(0x", result.stdout))
    libgcc = {str(Path(each).with_name("libgcc_s.so.1")) for each in linked}
    return linked | set(filter(os.path.exists, libgcc))
