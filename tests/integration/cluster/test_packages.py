"""Packaging: a wheel built from the sdist installs and runs."""

import os
import runpy
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")


def said(*command: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def version_of(tree: Path) -> str:
    return runpy.run_path(str(tree / "tools/version.py"))["version"]()


def protos_in(directory: Path) -> dict[Path, bytes]:
    return {each.relative_to(directory): each.read_bytes() for each in directory.rglob("*.proto")}


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel built from the sdist alone."""
    made = tmp_path_factory.mktemp("dist")
    said(
        sys.executable,
        "-m",
        "hatchling",
        "build",
        "--target=sdist",
        f"--directory={made}",
        cwd=ROOT,
    )
    (archive,) = made.glob("*.tar.gz")
    said(*PIP, "wheel", "--no-deps", "--no-build-isolation", f"--wheel-dir={made}", archive)
    (built,) = made.glob("*.whl")
    return built


@pytest.fixture
def installed(wheel: Path, tmp_path: Path) -> Iterator[dict[str, str]]:
    """Environment variables that use the installed wheel with this venv's dependencies."""
    there = tmp_path / "site-packages"
    said(*PIP, "install", "--quiet", "--no-compile", "--no-deps", f"--target={there}", wheel)
    env = {**os.environ, "PYTHONPATH": str(there), "PYBERNETES_DATA_DIR": str(tmp_path / "home")}
    yield env
    if (tmp_path / "home").exists():
        said(sys.executable, "-m", "pybernetes", "down", "--purge", cwd=tmp_path, env=env)


def test_a_wheel_owns_one_name_and_holds_all_that_a_checkout_has(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()
    assert {name.partition("/")[0].partition("-")[0] for name in names} == {"pybernetes"}
    tracked = said("git", "ls-files", "pybernetes", "services", cwd=ROOT).split()
    ours = {name.replace("services/", "pybernetes/services/", 1) for name in tracked}
    assert ours - {"pybernetes/services"} <= set(names)


def test_a_cluster_comes_up_beside_somebody_elses_services(
    installed: dict[str, str], tmp_path: Path
) -> None:
    folder = tmp_path / "project"
    (folder / "services").mkdir(parents=True)
    (folder / "services" / "__init__.py").write_text("raise RuntimeError('not yours')")
    run = (sys.executable, "-m", "pybernetes")
    assert "node node-1 is Ready" in said(
        *run, "up", "--runtime=process", cwd=folder, env=installed
    )
    status = said(*run, "status", cwd=folder, env=installed)
    assert [line.split()[1] for line in status.splitlines()[1:8]] == ["ready"] * 6 + ["valid"]
    assert said(*run, "--version", cwd=folder, env=installed).split()[1] == version_of(ROOT)
    said(*run, "protos", "out", cwd=folder, env=installed)
    assert protos_in(folder / "out") == protos_in(ROOT / "protos")


def test_the_version_grows_with_each_commit_however_the_source_was_copied(tmp_path: Path) -> None:
    full = tmp_path / "full"
    (full / "tools").mkdir(parents=True)
    for name in ("tools/version.py", ".gitattributes"):
        shutil.copy(ROOT / name, full / name)
    git = ("git", "-C", full, "-c", "user.name=a", "-c", "user.email=a@example.com")
    env = {"PATH": os.environ["PATH"]}
    said(*git, "init", env=env)
    said(*git, "add", ".", env=env)
    versions = []
    for second in (5, 5, 4, 6):  # the third comes from a clock that lags
        date = {"GIT_COMMITTER_DATE": f"2027-01-02T03:04:0{second}Z"}
        said(*git, "commit", "--allow-empty", "--message=a", env=env | date)
        versions.append(version_of(full).removeprefix("0.1.202701020304"))
    assert versions == ["05.1", "05.2", "05.3", "06.4"]
    said(*git, "clone", "--depth=1", full.as_uri(), "shallow", env=env)
    said(*git, "archive", "--prefix=archived/", "--output=a.tar", "HEAD", env=env)
    said("tar", "-xf", "a.tar", cwd=full)
    shutil.copytree(full / "tools", full / "copied/tools")
    assert [version_of(full / name) for name in ("shallow", "archived", "copied")] == [
        "0.1.20270102030406.1",
        "0.1.20270102030406.1",
        "0.1.1",
    ]
