"""A stand-in for the base image of deploy/Dockerfile, for machines without a registry or index.

It has this Python, pip, the host's shell tools, and wheels repacked from this environment.
"""

import io
import sys
import tarfile
import zipfile
from collections.abc import Iterable
from ctypes import CDLL
from importlib.metadata import Distribution, distribution
from pathlib import Path

from packaging.requirements import Requirement

from .image_layers import Entry, folder, host_programs, layer
from .machines import docker
from .machines.systemd_machine import SystemdMachine
from .python_image import python_layer

PROGRAMS = (
    "sh",
    "cat",
    "chown",
    "dirname",
    "flock",
    "mkdir",
    "mv",
    "rm",
    "sed",
    "sleep",
    "test",
    "touch",
    "true",
)
LIBRARIES = (
    "libseccomp.so.2",
    "libstdc++.so.6",
    "libpthread.so.0",
    "libdl.so.2",
    "librt.so.1",
    "libutil.so.1",
)
"""With PROGRAMS, the parts of Debian's slim image that Pybernetes and the entrypoint use."""
ENV = (
    "PATH=/usr/local/bin:/usr/local/local/bin:/bin",  # Debian's Python installs into PREFIX/local
    "LD_LIBRARY_PATH=/usr/local/lib:/lib",
    "PYTHONPATH=/pip",
)
PIP_CONF = b"[global]\nno-index = true\nfind-links = /wheels\n"
NAME = "base"
RUNC = f"""#!{sys.executable} -IS
import json, os, sys
if "--bundle" in sys.argv:
    file = sys.argv[sys.argv.index("--bundle") + 1] + "/config.json"
elif "--process" in sys.argv:
    file = sys.argv[sys.argv.index("--process") + 1]
else:
    os.execvp("runc", ["runc", *sys.argv[1:]])
tree = json.load(open(file))
for names in tree.get("process", tree)["capabilities"].values():
    names[:] = set(names) - {{"CAP_SYS_" + it for it in ("BOOT", "MODULE", "RESOURCE", "TIME")}}
with open(file, "w") as out:
    json.dump(tree, out)
os.execvp("runc", ["runc", *sys.argv[1:]])
"""
"""Docker 20.10 requests every capability for a privileged container; lab machines lack some."""


def start_docker(machine: SystemdMachine) -> None:
    """Start a Docker Engine that runs privileged containers and has the image NAME."""
    machine.env["DOCKER_BUILDKIT"] = "0"  # BuildKit needs a plugin
    runc = machine.directory / "runc"
    runc.write_text(RUNC)
    runc.chmod(0o755)
    settings = {"runtimes": {"lab": {"path": str(runc)}}, "default-runtime": "lab"}
    docker.start_docker(machine, settings)
    base = machine.directory / "base.tar"
    write(base)
    changes = [f"--change=ENV {each}" for each in ENV]
    machine.run("docker", "import", *changes, base, NAME)


def write(file: Path) -> None:
    """Write the image's files as an archive for `docker import`."""
    files = {str(each.with_name(name))[1:]: each for name in LIBRARIES for each in [_find(name)]}
    files |= {f"pip/{name}": path for name, path in _files(distribution("pip")).items()}
    entries = [*host_programs(*PROGRAMS)]
    entries += [Entry(name, path.read_bytes(), mode=0o755) for name, path in files.items()]
    entries += [_wheel(each) for each in _with_dependencies(["hatchling", "pybernetes"])]
    entries += [Entry("etc/pip.conf", PIP_CONF), folder("root")]
    entries += [Entry("etc/passwd", b"root:x:0:0::/root:/bin/sh\n")]
    written: set[str] = set()
    with tarfile.open(file, "w") as image:
        for content in (layer(*entries), python_layer()):
            with tarfile.open(fileobj=io.BytesIO(content)) as part:
                for member in part:
                    if member.name not in written:
                        written.add(member.name)
                        image.addfile(member, part.extractfile(member) if member.isfile() else None)


def _find(library: str) -> Path:
    CDLL(library)
    paths = (Path(line.split()[-1]) for line in Path("/proc/self/maps").read_text().splitlines())
    return next(each for each in paths if each.name.startswith(library))


def _with_dependencies(names: Iterable[str]) -> list[Distribution]:
    """Return installed packages and their dependencies, except Pybernetes itself."""
    distributions: dict[str, Distribution] = {}
    pending = [Requirement(name) for name in names]
    while pending:
        requirement = pending.pop()
        package = distribution(requirement.name)
        distributions[package.name] = package
        pending += [
            each
            for each in map(Requirement, package.requires or ())
            for extra in requirement.extras or [""]
            if each.marker is None or each.marker.evaluate({"extra": extra})
        ]
    return [package for name, package in distributions.items() if name != "pybernetes"]


def _files(package: Distribution) -> dict[str, Path]:
    return {
        str(each): Path(each.locate())
        for each in package.files or ()
        if each.parts[0] != ".." and each.suffix != ".pyc"
    }


def _wheel(package: Distribution) -> Entry:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", strict_timestamps=False) as wheel:
        for name, path in _files(package).items():
            wheel.write(path, name)
    name = package.name.replace("-", "_").replace(".", "_")
    return Entry(f"wheels/{name}-{package.version}-py3-none-any.whl", content.getvalue())
