"""Python interpreter selection in `make setup`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import interpreter
from tests.support.paths import ROOT

TOOL = ROOT / "tools" / "interpreter.py"


def install(
    directory: Path,
    name: str,
    version: tuple[int, int] = (3, 14),
    *,
    is_optimised: bool = False,
    makes_environments: bool = True,
    glibc: str = "2.36",
) -> str:
    """Create a fake interpreter that prints the given description; return its path."""
    directory.mkdir(exist_ok=True)
    executable = directory / name
    info = {
        "executable": str(executable),
        "version": version,
        "is_optimised": is_optimised,
        "makes_environments": makes_environments,
        "libc": ("glibc", glibc),
    }
    executable.write_text(f"#!/bin/sh\necho '{json.dumps(info)}'\n")
    executable.chmod(0o755)
    return str(executable)


def run_tool(*directories: Path) -> subprocess.CompletedProcess[str]:
    path = os.pathsep.join(map(str, directories))
    environment = {**os.environ, "PATH": path}
    command = [sys.executable, str(TOOL)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def test_sole_available_interpreter_is_selected(tmp_path: Path) -> None:
    only = install(tmp_path / "a", "python3")
    assert run_tool(tmp_path / "a", tmp_path / "none").stdout == f"{only}\n"


@pytest.mark.core
def test_optimised_build_of_the_default_version_is_preferred(tmp_path: Path) -> None:
    first = tmp_path / "a"
    second = tmp_path / "b"
    install(first, "python3")
    newer = install(first, "python3.15", (3, 15), is_optimised=True, glibc="2.41")
    assert run_tool(first, second).stdout == f"{newer}\n"
    same = install(second, "python3", is_optimised=True)
    assert run_tool(first, second).stdout == f"{same}\n"


@pytest.mark.core
def test_old_broken_and_venvless_interpreters_are_skipped(tmp_path: Path) -> None:
    directory = tmp_path / "a"
    install(directory, "python3", (3, 13), is_optimised=True)
    install(directory, "python3.14", is_optimised=True, makes_environments=False)
    (directory / "python3.16").write_text("#!/bin/sh\nexit 127\n")
    (directory / "python3.16").chmod(0o755)
    result = run_tool(directory)
    assert (result.returncode, result.stdout) == (1, "")
    assert result.stderr.endswith("run: sudo apt-get install python3.14-venv\n")
    usable = install(directory, "python3.15", (3, 15), glibc="2.41")
    assert run_tool(directory).stdout == f"{usable}\n"


@pytest.mark.core
@pytest.mark.parametrize(
    ("version", "cause"),
    [((3, 13), "No Python 3.14 or newer"), ((3, 15), "orjson needs glibc 2.39")],
)
def test_a_python_without_wheels_is_refused_with_a_command(
    tmp_path: Path, version: tuple[int, int], cause: str
) -> None:
    install(tmp_path / "a", "python3", version)
    result = run_tool(tmp_path / "a")
    assert (result.returncode, result.stdout) == (1, "")
    assert cause in result.stderr
    assert result.stderr.endswith("uv python install 3.14\n")
    newest = install(tmp_path / "b", "python3", (3, 15), glibc="2.41")
    assert run_tool(tmp_path / "a", tmp_path / "b").stdout == f"{newest}\n"


@pytest.mark.parametrize(
    ("settings", "build"),
    [
        (("'--enable-optimizations'", "-O3 -Wall"), "(optimised, -O3)"),
        (("'--prefix=/usr'", "-O3 -g -O2"), "(built without --enable-optimizations, -O2)"),
        ((None, None), "(built without --enable-optimizations, no -O)"),
    ],
)
def test_build_description_includes_the_optimisation_flags(
    monkeypatch: pytest.MonkeyPatch, settings: tuple[str, str], build: str
) -> None:
    config_vars = dict(zip(("CONFIG_ARGS", "PY_CFLAGS"), settings, strict=True))
    monkeypatch.setattr(interpreter.sysconfig, "get_config_var", config_vars.get)
    assert interpreter.build().endswith(build)
