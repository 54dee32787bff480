"""An installation without bytecode compiles each module once, into a private cache."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.cluster import bytecode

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
    os.utime(directory / "example.py", (1, 1))
    return directory


def run(installation: Path, program: str = PROGRAM, *, writes: bool = False) -> str:
    command = [sys.executable, "-S", *([] if writes else ["-B"]), "-c", program]
    environment = {"XDG_CACHE_HOME": str(installation.parent / "cache")}
    return subprocess.check_output(command, cwd=installation, env=environment, text=True).strip()


@pytest.fixture
def cache(tmp_path: Path) -> Path:
    return tmp_path / "cache" / "pybernetes" / "bytecode"


def test_module_is_recompiled_only_when_its_content_changes(tmp_path: Path, cache: Path) -> None:
    first = install(tmp_path / "first", 1)
    assert [run(first), run(install(tmp_path / "second", 1))] == ["1 compiled", "1 cached"]
    assert run(install(first, 2)) == "2 compiled"
    (file,) = cache.iterdir()
    file.write_bytes(file.read_bytes()[:-20])
    assert [run(first), run(first)] == ["2 compiled", "2 cached"]
    assert not (first / "__pycache__").exists()


def test_an_installation_with_writable_bytecode_has_no_cache(tmp_path: Path, cache: Path) -> None:
    run(install(tmp_path / "first", 1), writes=True)
    assert not cache.exists()


def test_a_world_writable_cache_is_ignored(tmp_path: Path, cache: Path) -> None:
    first = install(tmp_path / "first", 1)
    run(first)
    cache.chmod(0o777)
    assert run(first) == "1 compiled"


@pytest.mark.needs("root")
def test_nothing_is_created_in_another_users_directory(tmp_path: Path, cache: Path) -> None:
    (tmp_path / "cache").mkdir()
    os.chown(tmp_path / "cache", 12345, 12345)
    assert run(install(tmp_path / "first", 1)) == "1 compiled"
    assert not cache.parent.exists()


@pytest.mark.parametrize("writes", [True, False])
def test_own_module_is_recompiled_only_when_it_changes(tmp_path: Path, writes: bool) -> None:
    program = PROGRAM.replace("cache_if_missing", "find_own_modules").replace(
        "import example", "from pybernetes import example"
    )
    root = install(tmp_path / "root", 0)
    install(root / "pybernetes", 1)
    results = [run(root, program, writes=writes) for _ in range(2)]
    install(root / "pybernetes", 22)
    results.append(run(root, program, writes=writes))
    results.append(run(root.rename(tmp_path / "moved"), program, writes=writes))
    assert results == ["1 compiled", "1 cached", "22 compiled", "22 cached"]
