"""An installation without bytecode compiles each module once, into a private cache."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes import bytecode
from tests.support.paths import ROOT

PROGRAM = """
import sys
import bytecode
bytecode.cache_if_missing()
compiled = []
sys.addaudithook(lambda event, details: event == "compile" and compiled.append(details[1]))
import example
assert example.value.__code__.co_filename == example.__file__
print(example.value(), "compiled" if compiled else "cached")
"""


def install(directory: Path, value: int) -> Path:
    directory.mkdir(exist_ok=True)
    shutil.copy(bytecode.__file__, directory)
    (directory / "example.py").write_text(f"def value(): return {value}")
    return directory


def run(installation: Path, *, writes: bool = False) -> str:
    command = [sys.executable, "-S", *([] if writes else ["-B"]), "-c", PROGRAM]
    environment = {"XDG_CACHE_HOME": str(installation.parent / "cache"), "PYTHONPATH": str(ROOT)}
    return subprocess.check_output(command, cwd=installation, env=environment, text=True).strip()


@pytest.fixture
def cache(tmp_path: Path) -> Path:
    return tmp_path / "cache" / "pybernetes" / "bytecode"


@pytest.mark.core
def test_a_module_is_compiled_only_when_it_changes(tmp_path: Path) -> None:
    first = install(tmp_path / "first", 1)
    assert [run(first), run(first)] == ["1 compiled", "1 cached"]
    assert [run(install(first, 22)), run(first)] == ["22 compiled", "22 cached"]
    assert not (first / "__pycache__").exists()


@pytest.mark.core
def test_a_new_installation_prunes_the_deleted_ones(tmp_path: Path, cache: Path) -> None:
    for name in ("kept", "deleted"):
        run(install(tmp_path / name, 1))
    shutil.rmtree(tmp_path / "deleted")
    run(install(tmp_path / "new", 1))
    assert sorted(each.parent.name for each in cache.rglob("example.*")) == ["kept", "new"]


def test_an_installation_with_writable_bytecode_has_no_cache(tmp_path: Path, cache: Path) -> None:
    run(install(tmp_path / "first", 1), writes=True)
    assert not cache.exists()


@pytest.mark.sampled
@pytest.mark.parametrize("directory", [".", "..", "../.."])
def test_a_cache_that_others_can_replace_is_ignored(
    tmp_path: Path, cache: Path, directory: str
) -> None:
    first = install(tmp_path / "first", 1)
    run(first)
    (cache / directory).chmod(0o777)
    assert run(first) == "1 compiled"


@pytest.mark.needs("root")
def test_nothing_is_created_in_another_users_directory(tmp_path: Path, cache: Path) -> None:
    (tmp_path / "cache").mkdir()
    os.chown(tmp_path / "cache", 12345, 12345)
    assert run(install(tmp_path / "first", 1)) == "1 compiled"
    assert not cache.parent.exists()
