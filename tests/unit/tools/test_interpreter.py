"""How `make setup` selects a Python interpreter."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import interpreter

TOOL = Path(__file__).parents[3] / "tools" / "interpreter.py"


def install(
    directory: Path,
    name: str,
    version: tuple[int, int] = (3, 11),
    *,
    is_optimised: bool = False,
    makes_environments: bool = True,
) -> str:
    """Create a fake interpreter that prints the given description; return its path."""
    directory.mkdir(exist_ok=True)
    place = directory / name
    about = {
        "executable": str(place),
        "version": version,
        "is_optimised": is_optimised,
        "makes_environments": makes_environments,
    }
    place.write_text(f"#!/bin/sh\necho '{json.dumps(about)}'\n")
    place.chmod(0o755)
    return str(place)


def chosen(*directories: Path) -> subprocess.CompletedProcess[str]:
    path = os.pathsep.join(map(str, directories))
    environment = {**os.environ, "PATH": path}
    command = [sys.executable, str(TOOL)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def test_the_only_interpreter_is_taken_as_it_is(tmp_path: Path) -> None:
    only = install(tmp_path / "a", "python3")
    assert chosen(tmp_path / "a", tmp_path / "none").stdout == f"{only}\n"


def test_an_optimised_one_is_preferred_of_the_usual_version_if_there_is(tmp_path: Path) -> None:
    first, second = tmp_path / "a", tmp_path / "b"
    install(first, "python3")
    newer = install(first, "python3.13", (3, 13), is_optimised=True)
    assert chosen(first, second).stdout == f"{newer}\n"
    same = install(second, "python3", is_optimised=True)
    assert chosen(first, second).stdout == f"{same}\n"


def test_what_is_too_old_or_broken_or_makes_no_environment_is_passed_over(tmp_path: Path) -> None:
    directory = tmp_path / "a"
    install(directory, "python3", (3, 9), is_optimised=True)
    install(directory, "python3.12", (3, 12), is_optimised=True, makes_environments=False)
    (directory / "python3.14").write_text("#!/bin/sh\nexit 127\n")
    (directory / "python3.14").chmod(0o755)
    refused = chosen(directory)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "no Python 3.11 or newer with venv and ensurepip on the PATH" in refused.stderr
    left = install(directory, "python3.11")
    assert chosen(directory).stdout == f"{left}\n"


@pytest.mark.parametrize(
    ("settings", "build"),
    [
        (("'--enable-optimizations'", "-O3 -Wall"), "(optimised, -O3)"),
        (("'--prefix=/usr'", "-O3 -g -O2"), "(built without --enable-optimizations, -O2)"),
        ((None, None), "(built without --enable-optimizations, no -O)"),
    ],
)
def test_figures_say_which_build_they_were_taken_on(
    monkeypatch: pytest.MonkeyPatch, settings: tuple[str, str], build: str
) -> None:
    said = dict(zip(("CONFIG_ARGS", "PY_CFLAGS"), settings, strict=True))
    monkeypatch.setattr(interpreter.sysconfig, "get_config_var", said.get)
    assert interpreter.build().endswith(build)
