"""Runs the program that loads or saves images as a child process.

A child can enter a user namespace without affecting its parent.
"""

import subprocess
from collections.abc import Sequence

from ..core.manifests import ImageError


def run_program(command: Sequence[str], *, activity: str, close_fds: bool = True) -> str:
    """Run a program to its end, and return its output. Raises ImageError with its error output.

    `activity`, such as "unpacking", describes a program that fails without a message.
    """
    result = subprocess.run(
        command, capture_output=True, errors="replace", check=False, close_fds=close_fds
    )
    if result.returncode != 0:
        raise ImageError(result.stderr.strip() or f"{activity} ended with {result.returncode}")
    return result.stdout
