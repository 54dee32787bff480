"""Runs a command in a gVisor sandbox. Tests that use it need `runsc`."""

import os
import subprocess
import tempfile
from pathlib import Path

import pytest

from .local_cluster import COMMAND_TIMEOUT_S, PYBERNETES, run
from .paths import ROOT
from .rootless_user import NOBODY

AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
NEW_HOME = 'export HOME="$(mktemp -d)" && TMPDIR="$HOME" exec "$@"'


def in_gvisor(*command: str | Path, as_root: bool, timeout_s: float = COMMAND_TIMEOUT_S) -> str:
    """Return a command's output. Raises AssertionError with that output if it fails.

    It runs in the checkout, with an empty home and only a loopback interface. It sees the host's
    files, but its changes and its processes end with it.
    """
    user = () if as_root else AS_NOBODY
    can_read = ("test", "-r", __file__, "-a", "-x", os.path.realpath(PYBERNETES))
    if subprocess.run([*user, *can_read], check=False).returncode != 0:
        pytest.skip("an ordinary user cannot read this checkout")
    with tempfile.TemporaryDirectory() as state:
        return run(
            "runsc",
            f"--root={state}",
            "--network=none",
            "--ignore-cgroups",
            "do",
            f"--cwd={ROOT}",
            *user,
            *("env", "-i", f"PATH={PYBERNETES.parent}:{os.environ['PATH']}", "LANG=C.UTF-8"),
            *("sh", "-c", NEW_HOME, "sh", *command),
            stdin="",  # runsc gives its streams to nobody, even if one is the host's /dev/null
            timeout_s=timeout_s,
        )
