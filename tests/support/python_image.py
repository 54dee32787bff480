"""Builds an image with Python, for tests on machines without a registry."""

import io
import shutil
import subprocess
import tarfile
from functools import cache
from pathlib import Path

from examples.demo_image import ENV as ENV
from examples.demo_image import add_python

from . import image_layers
from .image_layers import APPLETS
from .local_cluster import LocalCluster
from .shell_image import shell_layer

IMAGE = "python:3.14-slim"
"""The image that the examples use; tests build it locally instead of pulling it."""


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


def provide_python_image(cluster: LocalCluster) -> None:
    """Give the image to a cluster's nodes."""
    if cluster.runtime == "docker":
        ensure_python_image()
    else:
        cluster.load(python_archive())


def python_archive(*aliases: str) -> bytes:
    """Return the image as `docker save` writes it. It has a shell, even without busybox."""
    layers = (shell_layer(), python_layer())
    return image_layers.archive(IMAGE, *layers, aliases=aliases, Env=list(ENV), Cmd=["python3"])


@cache
def python_layer() -> bytes:
    """Return the files of the image as an archive."""
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w", format=tarfile.GNU_FORMAT) as tar:
        add_python(tar)
        links = {"python3": "/usr/local/bin/python3"}
        if busybox := shutil.which("busybox"):
            tar.add(Path(busybox).resolve(), "bin/busybox")
            links |= dict.fromkeys((*APPLETS, "tar", "false"), "busybox")
        for name, target in links.items():
            link = tarfile.TarInfo(f"bin/{name}")
            link.type = tarfile.SYMTYPE
            link.linkname = target
            tar.addfile(link)
        scratch = tarfile.TarInfo("tmp")
        scratch.type = tarfile.DIRTYPE
        scratch.mode = 0o1777
        tar.addfile(scratch)
    return content.getvalue()
