"""Builds an image with Python and a shell, for tests on machines without a registry."""

import io
import shutil
import subprocess
import tarfile
from functools import cache
from pathlib import Path

from examples.demo_image import ENV as ENV
from examples.demo_image import add_python

from . import image_layers, shell_image
from .image_layers import Entry, layer, link
from .local_cluster import LocalCluster

IMAGE = "python:3.14-slim"
"""The image that the examples use; tests build it locally instead of pulling it."""


def ensure_python_image() -> None:
    """Build the image in Docker, unless it is there already."""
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


def provide_python_image(cluster: LocalCluster) -> None:
    """Give the image to a cluster's nodes."""
    if cluster.runtime == "docker":
        ensure_python_image()
    else:
        cluster.load(python_archive())


def python_archive(*aliases: str) -> bytes:
    """Return the image as `docker save` writes it."""
    return image_layers.archive(
        IMAGE, python_layer(), aliases=aliases, Env=list(ENV), Cmd=["python3"]
    )


@cache
def python_layer() -> bytes:
    """Return the files of the image as an archive."""
    entries = [*shell_image.files(), link("bin/python3", "/usr/local/bin/python3")]
    if busybox := shutil.which("busybox"):  # only long tests call it
        entries.append(Entry("bin/busybox", Path(busybox).read_bytes(), mode=0o755))
    content = io.BytesIO(layer(*entries))
    with tarfile.open(fileobj=content, mode="a", format=tarfile.GNU_FORMAT) as tar:
        add_python(tar)
    return content.getvalue()
