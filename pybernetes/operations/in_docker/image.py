"""Builds the image for `up --in-docker`, from deploy/Dockerfile and the installed package.

The tag is a hash of those files, so a changed package gets a new image.
"""

import hashlib
import io
import json
import os
import subprocess
import tarfile
import zipfile
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.host_restrictions import Restriction

from . import engine

REPOSITORY = "pybernetes-in-docker"
PACKAGE = Path(__file__).parents[2]
BUILD_FILES = ("deploy/Dockerfile", "deploy/entrypoint.sh", "constraints.txt")
"""The image build files: inside the package in a wheel, next to it in a checkout."""
PROXY_VARIABLES = tuple(
    spell(f"{kind}_proxy")
    for kind in ("http", "https", "all", "no")
    for spell in (str.lower, str.upper)
)
"""http_proxy, HTTP_PROXY, https_proxy, HTTPS_PROXY and so on."""
CA_VARIABLE = "SSL_CERT_FILE"
WHEEL = b"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
ERROR_LINES = 15
TAG_LENGTH = 12


def ensure(base: str) -> str:
    """Return the name of the installed package's image; build it if it is missing.

    `base` is the base image, or empty for the Dockerfile's default. Raises ClusterError.
    """
    try:
        package = metadata.distribution("pybernetes")
    except metadata.PackageNotFoundError:
        raise ClusterError("the package is not installed; run `pip install -e .`") from None
    context = _build_context(package)
    wheel_files = _wheel_files(package)
    image = _image_name(base, {**context, **wheel_files})
    if engine.has("image", image):
        return image
    print(f"Building the image {image}. The first build may take minutes.", flush=True)
    if host_ca_file := ca_file():  # added after hashing, so it does not affect the image's name
        context["host-ca.pem"] = Path(host_ca_file).read_bytes()
    wheel_name = f"pybernetes-{package.version}-py3-none-any.whl"
    build_args = [f"PACKAGE=/src/{wheel_name}"]
    if base:
        build_args.append(f"BASE={base}")
    build_args += [name for name in PROXY_VARIABLES if name in os.environ]
    build(image, context | {wheel_name: _zip(wheel_files)}, build_args)
    return image


def _image_name(base: str, files: dict[str, bytes]) -> str:
    digest = hashlib.sha256(base.encode())
    for name, content in sorted(files.items()):
        digest.update(f"\0{name}\0{len(content)}\0".encode() + content)
    return f"{REPOSITORY}:{digest.hexdigest()[:TAG_LENGTH]}"


def _zip(files: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return packed.getvalue()


def ca_file() -> str:
    """Return the path in SSL_CERT_FILE; empty if that is no file, which OpenSSL ignores too."""
    path = os.environ.get(CA_VARIABLE, "")
    return os.path.abspath(path) if os.path.isfile(path) else ""


def _build_context(package: metadata.Distribution) -> dict[str, bytes]:
    """Return the files that the Dockerfile needs besides the wheel."""
    root = PACKAGE if (PACKAGE / BUILD_FILES[0]).exists() else PACKAGE.parent
    dependencies = [line for line in package.requires or () if "extra ==" not in line]
    return {
        **{name: (root / name).read_bytes() for name in BUILD_FILES},
        "pyproject.toml": f"[project]\ndependencies = {json.dumps(dependencies)}\n".encode(),
    }


def _wheel_files(package: metadata.Distribution) -> dict[str, bytes]:
    """Return the files of a wheel. Unlike its dependencies, the package is pure Python."""
    files = {
        str(path.relative_to(PACKAGE.parent)): path.read_bytes() for path in _package_files(PACKAGE)
    }
    info = {
        name: (package.read_text(name) or "").encode() for name in ("METADATA", "entry_points.txt")
    }
    for name, content in {**info, "WHEEL": WHEEL, "RECORD": b""}.items():
        files[f"pybernetes-{package.version}.dist-info/{name}"] = content
    return files


def _package_files(directory: Path) -> Iterator[Path]:
    for path in directory.iterdir():
        if path.name != "__pycache__" and not path.name.startswith("."):
            yield from _package_files(path) if path.is_dir() else [path]


def build(image: str, context: dict[str, bytes], build_args: list[str]) -> None:
    """Run `docker build` on the files in `context`. Raises ClusterError.

    They are piped as an archive, because Docker installed as a snap cannot read /tmp.
    """
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in context.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    command = (
        "docker",
        "build",
        "--force-rm",
        f"--tag={image}",
        *(f"--build-arg={argument}" for argument in build_args),
        f"--file={BUILD_FILES[0]}",
        "-",
    )
    # No timeout: the build downloads a few hundred megabytes.
    result = subprocess.run(
        command,
        input=packed.getvalue(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    if result.returncode != 0:
        last_lines = result.stdout.decode(errors="replace").strip().splitlines()[-ERROR_LINES:]
        failure = Restriction(
            "The build needs the base image's registry and PyPI",
            "set HTTPS_PROXY, or choose an image with Python 3.14 or newer and pip with"
            " `pybernetes up --in-docker --base-image IMAGE`",
        )
        raise ClusterError("\n  ".join(["cannot build the image:", *last_lines]) + f"\n{failure}")


def remove_unused(images: list[str]) -> None:
    """Remove images, except those that a container uses: Docker refuses that."""
    if images:
        engine.attempt("image", "rm", *images)


def all_images() -> list[str]:
    """Return the images of all clusters."""
    return engine.docker("image", "ls", "--format={{.Repository}}:{{.Tag}}", REPOSITORY).split()
