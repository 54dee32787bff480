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


def main() -> int:
    """Print the interpreter's path; fail if there is none."""
    oldest = oldest_version()
    best_interpreter = best(usable(os.environ.get("PATH", ""), oldest))
    if best_interpreter is None:
        min_version = ".".join(map(str, oldest))
        print(
            f"no Python {min_version} or newer with venv and ensurepip on the PATH", file=sys.stderr
        )
        return 1
    print(best_interpreter["executable"])
    return 0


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
    best_interpreter, chosen_rank, default_version = None, (0, 0), None
    for each in interpreters:
        default_version = default_version or each["version"]
        rank = (1 + each["is_optimised"], each["version"] == default_version)
        if rank > chosen_rank:
            best_interpreter, chosen_rank = each, rank
        if rank == (2, True):
            break  # probing the others is slow
    return best_interpreter


def usable(path: str, oldest: list[int]) -> Iterator[dict[str, Any]]:
    """Yield the descriptions of usable interpreters, `python3` before versioned names."""
    by_path: dict[str, str] = {}
    for directory in filter(os.path.isdir, path.split(os.pathsep)):
        for name in filter(NAME.fullmatch, sorted(os.listdir(directory))):
            executable = os.path.join(directory, name)
            by_path.setdefault(os.path.realpath(executable), executable)
    for executable in sorted(
        by_path.values(), key=lambda executable: not executable.endswith("python3")
    ):
        info = probe(executable)
        if info is not None and info["version"] >= oldest and info["makes_environments"]:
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
