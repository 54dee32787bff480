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
"""A script that prints a JSON description of the interpreter that runs it."""
NAME = re.compile(r"python3(\.\d+)?")
PROBE_TIMEOUT_S = 30.0
GLIBC_MIN = {(3, 15): (2, 39)}
"""The glibc that orjson's wheels need, by Python version. Without a wheel, it needs Rust."""
ANOTHER_PYTHON = "Install another with your package manager, or with uv: uv python install 3.14"


def main() -> int:
    """Print the interpreter's path; if there is none, fail with the command that installs one."""
    oldest = oldest_version()
    path = os.environ.get("PATH", "")
    chosen = choose_best(
        candidate for candidate in find_supported(path, oldest) if not obstacle(candidate)
    )
    if chosen is None:
        too_old = f"No Python {oldest[0]}.{oldest[1]} or newer is on the PATH. {ANOTHER_PYTHON}"
        rejected = next(find_supported(path, oldest), None)
        print(too_old if rejected is None else obstacle(rejected), file=sys.stderr)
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


def choose_best(interpreters: Iterator[dict[str, Any]]) -> dict[str, Any] | None:
    """Return the preferred interpreter, or None if there is none.

    An optimised build counts most, and then having the same version as the first candidate.
    """
    best_interpreter = None
    best_rank = None
    default_version = None
    for interpreter in interpreters:
        default_version = default_version or interpreter["version"]
        rank = (interpreter["is_optimised"], interpreter["version"] == default_version)
        if best_rank is None or rank > best_rank:
            best_interpreter = interpreter
            best_rank = rank
        if all(rank):
            break  # none can be better, and probing the others is slow
    return best_interpreter


def find_supported(path: str, oldest: list[int]) -> Iterator[dict[str, Any]]:
    """Yield the descriptions of recent interpreters, `python3` before versioned names."""
    by_path: dict[str, str] = {}
    for directory in filter(os.path.isdir, path.split(os.pathsep)):
        for name in filter(NAME.fullmatch, sorted(os.listdir(directory))):
            executable = os.path.join(directory, name)
            by_path.setdefault(os.path.realpath(executable), executable)
    executables = sorted(by_path.values(), key=lambda file: not file.endswith("python3"))
    for executable in executables:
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
