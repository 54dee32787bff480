"""Installs the versions of constraints.txt with uv, or with pip where uv cannot."""

import argparse
import os
import re
import shutil
import subprocess
import sys
import venv
from http.client import HTTPException
from pathlib import Path

import index_settings
import start_bytecode
import uv_wheel
from index_settings import Settings

ROOT = Path(__file__).resolve().parents[2]
CONSTRAINTS = ROOT / "constraints.txt"
OLDEST_UV = (0, 9)
"""An older uv may not know the variable that names the index."""


def main() -> None:
    """Install into the directory that the command line names."""
    parser = argparse.ArgumentParser(prog="python3 tools/install", description=__doc__)
    parser.add_argument("directory", type=Path, help="the virtualenv; it is created if necessary")
    directory = parser.parse_args().directory.absolute()
    # A build starts its backend several times, and would compile it each time.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    try:
        settings = index_settings.read(os.environ)
        if not (directory / "pyvenv.cfg").exists():
            venv.create(directory, symlinks=True)
        install(directory, settings)
        compiler = (directory / "bin/python", start_bytecode.__file__)
        subprocess.run(compiler, check=True)
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        sys.exit(f"Cannot install Pybernetes: {error}")


def install(directory: Path, settings: Settings) -> None:
    """Install with uv if possible. Otherwise say why, and use pip."""
    obstacle = index_settings.obstacle_to_uv(settings)
    if not obstacle:
        try:
            install_with_uv(provide_uv(directory, settings), directory, settings)
        except OSError as error:
            obstacle = f"uv cannot run: {error}"
        except subprocess.CalledProcessError:
            obstacle = "uv has failed"  # its own message is on standard error
    if obstacle:
        print(f"Installing with pip, which is slower, because {obstacle}.", file=sys.stderr)
        if "constraint" in settings.of_pip:  # uv may have failed because ours contradict them
            install_with_pip(directory, settings, ROOT)
        else:
            install_with_pip(directory, settings, "--constraint", CONSTRAINTS, ROOT)


def provide_uv(directory: Path, settings: Settings) -> Path:
    """Return the user's uv, or put the pinned one into the virtualenv."""
    on_path = shutil.which("uv")
    if on_path and is_recent_uv(on_path):
        return Path(on_path).absolute()
    (version,) = re.findall(r"(?m)^uv==(\S+)", CONSTRAINTS.read_text(encoding="utf-8"))
    program = directory / "bin/uv"
    try:
        uv_wheel.download(version, settings, program)
    except (OSError, HTTPException) as error:
        print(f"Getting uv with pip, because {error}.", file=sys.stderr)
        install_with_pip(directory, settings, f"uv=={version}", "--only-binary=uv")
    return program


def is_recent_uv(program: str) -> bool:
    """Return whether a program runs, and is OLDEST_UV or newer."""
    result = subprocess.run((program, "--version"), capture_output=True, text=True, check=False)
    version = re.match(r"uv (\d+)\.(\d+)", result.stdout)
    return version is not None and (int(version[1]), int(version[2])) >= OLDEST_UV


def install_with_uv(uv: Path, directory: Path, settings: Settings) -> None:
    """Run uv in our checkout, where it does not find the settings of the user's project."""
    command = [
        uv,
        "pip",
        "install",
        "--quiet",
        f"--python={directory}/bin/python",
        f"--constraints={CONSTRAINTS.name}",
        f"--build-constraints={CONSTRAINTS.name}",
        *index_settings.uv_flags(settings),
        ".",
    ]
    environment = index_settings.uv_environment(settings, os.environ)
    subprocess.run(command, cwd=ROOT, env=environment, check=True)


def install_with_pip(directory: Path, settings: Settings, *arguments: str | Path) -> None:
    """Run the virtualenv's own pip, which is added if it is missing."""
    python = directory / "bin/python"
    if not (directory / "bin/pip3").exists():
        add_pip(python)
    options = ("--quiet", "--disable-pip-version-check", "--no-compile")
    environment = index_settings.pip_environment(settings, os.environ)
    command = (python, "-m", "pip", "install", *options, *arguments)
    subprocess.run(command, env=environment, check=True)


def add_pip(python: Path) -> None:
    """Install the pip that comes with Python. Raises ValueError."""
    command = (python, "-I", "-m", "ensurepip", "--default-pip")
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise ValueError(
            f"{sys.executable} cannot add pip to a virtualenv. On Debian or Ubuntu, run:"
            f" sudo apt-get install python3-venv\n{result.stdout}{result.stderr}"
        )
