"""What the make targets would install and run."""

import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest

from tests.support.local_cluster import attempt, run
from tests.support.paths import ROOT


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("arguments", "exists", "stores"),
    [
        ("demo", False, ["3"]),
        ("demo", True, []),
        ("demo STORES=1", False, ["1"]),
        ("demo STORES=5", True, ["5"]),
        ("up", False, []),
        ("up", True, []),
        ("up STORES=3", False, ["3"]),
    ],
)
def test_only_the_user_or_a_new_demo_cluster_sets_the_number_of_stores(
    tmp_path: Path, arguments: str, exists: bool, stores: list[str]
) -> None:
    if exists:
        (tmp_path / "cluster.json").touch()
    env = {"PATH": os.environ["PATH"], "PYBERNETES_DATA_DIR": str(tmp_path)}
    commands = run("make", "--dry-run", "-C", ROOT, *arguments.split(), env=env)
    (flags,) = re.findall(r"pybernetes up (.*)", commands)
    assert re.findall(r"--stores (\S*)", flags) == stores


@pytest.mark.parametrize(
    ("arguments", "flags"),
    [
        ("up", []),
        ("demo STRICT=1", ["--strict"]),
        ("up STRICT=0", ["--no-strict"]),
        ("up STRICT=true", ["--strict"]),
        ("up STRICT=false", ["--no-strict"]),
    ],
)
def test_strict_is_passed_only_if_it_is_set(arguments: str, flags: list[str]) -> None:
    env = {"PATH": os.environ["PATH"]}
    commands = run("make", "--dry-run", "-C", ROOT, *arguments.split(), env=env)
    assert re.findall(r"--\S*strict", commands) == flags


HOSTILE = "a'b\"$(error)`id`;$$HOME"


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["kill", f"SERVICE={HOSTILE}"], ["chaos", "kill", "--", HOSTILE]),
        (["freeze", "SERVICE=a", "SECONDS=5"], ["chaos", "freeze", "--seconds=5", "--", "a"]),
        (["node-stop", f"NODE=a {HOSTILE}"], ["node", "stop", "--", "a", HOSTILE]),
        (["node-pause", "SELECTOR=z in (a,b)"], ["node", "pause", "--selector=z in (a,b)"]),
        (["node-isolate", "NODE=a", "FROM=b"], ["node", "isolate", "--from=b", "--", "a"]),
        (["node-heal"], ["node", "heal"]),
    ],
)
def test_the_targets_for_faults_pass_text_on_unchanged(
    arguments: list[str], words: list[str]
) -> None:
    commands = run("make", "--dry-run", "-C", ROOT, *arguments, env={"PATH": os.environ["PATH"]})
    (command,) = re.findall(r"bin/pybernetes (.*)", commands)
    assert shlex.split(command) == words


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("arguments", "exists", "images"),
    [
        ("demo", False, ["$"]),  # a command substitution, which asks the host
        ("demo", True, []),
        ("demo IMAGES=never", False, ["never"]),
        ("up", False, []),
    ],
)
def test_only_the_user_or_a_new_demo_cluster_sets_the_use_of_images(
    tmp_path: Path, arguments: str, exists: bool, images: list[str]
) -> None:
    if exists:
        (tmp_path / "cluster.json").touch()
    env = {"PATH": os.environ["PATH"], "PYBERNETES_DATA_DIR": str(tmp_path)}
    commands = run("make", "--dry-run", "-C", ROOT, *arguments.split(), env=env)
    assert re.findall(r"--images (\$|\w+)", commands) == images


def plan(checkout: Path, *arguments: str) -> str:
    """Return the commands of a target, in a checkout that only has what make itself reads."""
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy2(ROOT / name, checkout)
    command = ("make", "--dry-run", "-C", checkout, "PYTHON=python3", *arguments)
    result = attempt(*command, env={"PATH": os.environ["PATH"]})
    return result.stdout + result.stderr


@pytest.mark.parametrize("target", ["demo", "status", "console", "down", "clean", "test"])
def test_only_the_tests_install_their_dependencies(tmp_path: Path, target: str) -> None:
    installed = set(re.findall(r"--editable '(.*?)'", plan(tmp_path, target)))
    assert installed == ({".", ".[dev]"} if target == "test" else {"."})


@pytest.mark.sampled
@pytest.mark.parametrize("damage", ["none", "no pip", "no interpreter", "not installed"])
def test_a_half_made_virtual_environment_is_repaired(tmp_path: Path, damage: str) -> None:
    directory = tmp_path / ".venv/bin"
    directory.mkdir(parents=True)
    (directory / "python").write_text(f'#!/bin/sh\nexec {sys.executable} "$@"\n')
    for name in ("python", "pip", ".program", ".installed"):
        (directory / name).touch()
        (directory / name).chmod(0o755)
    missing = {"no pip": "pip", "no interpreter": "python", "not installed": ".program"}
    if damage in missing:
        (directory / missing[damage]).unlink()
    commands = plan(tmp_path, "setup")
    assert ("venv --clear" in commands) == damage.startswith("no ")
    assert ("--editable" in commands) == (damage != "none")


def test_an_area_of_the_long_tests_is_every_directory_of_that_name(tmp_path: Path) -> None:
    for name in ("integration/store", "unit/services/store/store", "integration/node"):
        (tmp_path / "tests" / name).mkdir(parents=True)
    selected = re.findall(r" tests/(\S+)", plan(tmp_path, "test-long", "AREA=store"))
    assert sorted(selected) == ["integration/store", "unit/services/store"]
    assert "no directory named stroe" in plan(tmp_path, "test-long", "AREA=node stroe")
