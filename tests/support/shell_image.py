"""A small image of the host's shell and basic commands, for pods that need no other program.

It needs neither a registry nor busybox, so the quick tests can use it on any machine.
"""

from functools import cache

from . import image_layers
from .image_layers import folder, host_programs, layer

IMAGE = "shell:1"
PROGRAMS = (
    "sh",
    "cat",
    "dd",
    "echo",
    "env",
    "false",
    "head",
    "id",
    "ls",
    "mkdir",
    "rm",
    "rmdir",
    "seq",
    "sha256sum",
    "sleep",
    "tee",
    "test",
    "touch",
    "true",
    "wc",
    "yes",
)
BUSYBOX = "busybox:1.37"
"""The name by which the manual's examples get this image."""


def archive(*aliases: str) -> bytes:
    """Return the image as `docker save` writes it."""
    return image_layers.archive(
        IMAGE,
        shell_layer(),
        aliases=aliases,
        Env=["PATH=/bin"],
        Cmd=["sh"],
    )


@cache
def shell_layer() -> bytes:
    """Return the files of the image as an archive."""
    return layer(*host_programs(*PROGRAMS), folder("tmp", 0o1777))
