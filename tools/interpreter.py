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
ANSWER_S = 30.0


def main() -> int:
    """Print the interpreter's path; fail if there is none."""
    oldest = oldest_version()
    chosen = best(usable(os.environ.get("PATH", ""), oldest))
    if chosen is None:
        wanted = ".".join(map(str, oldest))
        print(f"no Python {wanted} or newer with venv and ensurepip on the PATH", file=sys.stderr)
        return 1
    print(chosen["executable"])
    return 0


def oldest_version() -> list[int]:
    """Return the oldest version that the project supports."""
    text = (ROOT / "pyproject.toml").read_text(encoding="utf-8")
    found = re.search(r'requires-python = ">=([\d.]+)"', text)
    assert found is not None
    return [int(part) for part in found[1].split(".")]


def best(found: Iterator[dict[str, Any]]) -> dict[str, Any] | None:
    """Return the best interpreter: optimised if possible, then with the first one's version."""
    chosen, chosen_rank, usual = None, (0, 0), None
    for each in found:
        usual = usual or each["version"]
        rank = (1 + each["is_optimised"], each["version"] == usual)
        if rank > chosen_rank:
            chosen, chosen_rank = each, rank
        if rank == (2, True):
            break  # probing the others is slow
    return chosen


def usable(path: str, oldest: list[int]) -> Iterator[dict[str, Any]]:
    """Yield the descriptions of usable interpreters, `python3` before versioned names."""
    found: dict[str, str] = {}
    for directory in filter(os.path.isdir, path.split(os.pathsep)):
        for name in filter(NAME.fullmatch, sorted(os.listdir(directory))):
            place = os.path.join(directory, name)
            found.setdefault(os.path.realpath(place), place)
    for place in sorted(found.values(), key=lambda place: not place.endswith("python3")):
        about = asked(place)
        if about is not None and about["version"] >= oldest and about["makes_environments"]:
            yield about


def asked(place: str) -> dict[str, Any] | None:
    """Return an interpreter's description, or None if it fails to run."""
    command = [place, str(DESCRIBE)]
    try:
        answer = subprocess.run(command, capture_output=True, timeout=ANSWER_S, check=True)
        about: dict[str, Any] = json.loads(answer.stdout)
    except (OSError, ValueError, subprocess.SubprocessError):
        return None
    return about


if __name__ == "__main__":
    sys.exit(main())
