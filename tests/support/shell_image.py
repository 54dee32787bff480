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
    "echo",
    "env",
    "false",
    "head",
    "id",
    "ls",
    "mkdir",
    "rm",
    "sleep",
    "test",
    "touch",
    "true",
)


@cache
def archive() -> bytes:
    """Return the image as `docker save` writes it."""
    files = layer(*host_programs(*PROGRAMS), folder("tmp", 0o1777))
    return image_layers.archive(IMAGE, files, Env=["PATH=/bin"], Cmd=["sh"])
