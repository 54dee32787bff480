"""Print the interpreter that `make setup` uses to create the virtual environment.

Considers the supported Python versions on the PATH that can create a venv. Prefers an optimised
build, then the version of `python3`. Any `python3` can run this script.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[1]
DESCRIBE = ROOT / "tests" / "support" / "interpreter.py"
NAME = re.compile(r"python3(\.\d+)?")
PROBE_TIMEOUT_S = 30.0
GLIBC_MIN = {(3, 15): (2, 39)}
"""The glibc that orjson's wheels need, by Python version. Without a wheel, it needs Rust."""
ANOTHER_PYTHON = "Install another with your package manager, or with uv: uv python install 3.14"


def main() -> int:
    """Print the interpreter's path; if there is none, fail with the command that installs one."""
    oldest = oldest_version()
    path = os.environ.get("PATH", "")
    chosen = best(each for each in supported(path, oldest) if not obstacle(each))
    if chosen is None:
        too_old = f"No Python {oldest[0]}.{oldest[1]} or newer is on the PATH. {ANOTHER_PYTHON}"
        print(next(map(obstacle, supported(path, oldest)), too_old), file=sys.stderr)
        return 1
    print(chosen["executable"])
    return 0


def obstacle(interpreter: dict[str, Any]) -> str:
    """Return why the installation would fail with this interpreter, and the fix; or nothing."""
    major, minor = interpreter["version"]
    libc, libc_version = interpreter["libc"]
    needed = GLIBC_MIN.get((major, minor), (0, 0))
    if libc == "glibc" and tuple(map(int, libc_version.split("."))) < needed:
        return (
            f"On Python {major}.{minor}, orjson needs glibc {needed[0]}.{needed[1]}, and this"
            f" machine has {libc_version}. {ANOTHER_PYTHON}"
        )
    if not interpreter["makes_environments"]:
        return (
            f"{interpreter['executable']} cannot create a virtual environment."
            f" On Debian or Ubuntu, run: sudo apt-get install python{major}.{minor}-venv"
        )
    return ""


def oldest_version() -> list[int]:
    """Return the oldest version that the project supports."""
    text = (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    match = re.search(r'requires-python = ">=([\d.]+)"', text)
    assert match is not None
    return [int(part) for part in match[1].split(".")]


def best(interpreters: Iterator[dict[str, Any]]) -> dict[str, Any] | None:
    """Return the best interpreter, preferring an optimised build, then the first candidate's
    version.
    """
    best_interpreter = None
    chosen_rank = (0, 0)
    default_version = None
    for each in interpreters:
        default_version = default_version or each["version"]
        rank = (1 + each["is_optimised"], each["version"] == default_version)
        if rank > chosen_rank:
            best_interpreter = each
            chosen_rank = rank
        if rank == (2, True):
            break  # probing the others is slow
    return best_interpreter


def supported(path: str, oldest: list[int]) -> Iterator[dict[str, Any]]:
    """Yield the descriptions of recent interpreters, `python3` before versioned names."""
    by_path: dict[str, str] = {}
    for directory in filter(os.path.isdir, path.split(os.pathsep)):
        for name in filter(NAME.fullmatch, sorted(os.listdir(directory))):
            executable = os.path.join(directory, name)
            by_path.setdefault(os.path.realpath(executable), executable)
    for executable in sorted(
        by_path.values(), key=lambda executable: not executable.endswith("python3")
    ):
        info = probe(executable)
        if info is not None and info["version"] >= oldest:
            yield info


def probe(executable: str) -> dict[str, Any] | None:
    """Return an interpreter's description, or None if it fails to run."""
    command = [executable, str(DESCRIBE)]
    try:
        result = subprocess.run(command, capture_output=True, timeout=PROBE_TIMEOUT_S, check=True)
        info: dict[str, Any] = json.loads(result.stdout)
    except (OSError, ValueError, subprocess.SubprocessError):
        return None
    return info


if __name__ == "__main__":
    sys.exit(main())
