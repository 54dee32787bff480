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
from packaging.version import Version

from tests.support.paths import ROOT

PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")


def output_of(
    *command: str | Path, cwd: Path | None = None, env: dict[str, str] | None = None
) -> str:
    result = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def version_of(tree: Path) -> str:
    return runpy.run_path(str(tree / "tools/version.py"))["version"]()


def protos_in(directory: Path) -> dict[Path, bytes]:
    return {each.relative_to(directory): each.read_bytes() for each in directory.rglob("*.proto")}


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel built from the sdist alone."""
    dist = tmp_path_factory.mktemp("dist")
    output_of(
        sys.executable,
        "-m",
        "hatchling",
        "build",
        "--target=sdist",
        f"--directory={dist}",
        cwd=ROOT,
    )
    (archive,) = dist.glob("*.tar.gz")
    output_of(*PIP, "wheel", "--no-deps", "--no-build-isolation", f"--wheel-dir={dist}", archive)
    (built,) = dist.glob("*.whl")
    return built


@pytest.fixture
def installed(wheel: Path, tmp_path: Path) -> Iterator[dict[str, str]]:
    """Environment variables that use the installed wheel with this venv's dependencies."""
    site_packages = tmp_path / "site-packages"
    output_of(
        *PIP, "install", "--quiet", "--no-compile", "--no-deps", f"--target={site_packages}", wheel
    )
    env = {
        **os.environ,
        "PYTHONPATH": str(site_packages),
        "PYBERNETES_DATA_DIR": str(tmp_path / "home"),
    }
    yield env
    if (tmp_path / "home").exists():
        output_of(sys.executable, "-m", "pybernetes", "down", "--purge", cwd=tmp_path, env=env)


@pytest.mark.core
def test_the_wheel_has_one_top_level_package_with_all_tracked_files(wheel: Path) -> None:
    names = zipfile.ZipFile(wheel).namelist()
    assert {name.partition("/")[0].partition("-")[0] for name in names} == {"pybernetes"}
    tracked = output_of("git", "ls-files", "pybernetes", "services", cwd=ROOT).split()
    expected = {name.replace("services/", "pybernetes/services/", 1) for name in tracked}
    assert expected - {"pybernetes/services"} <= set(names)
    assert {Path(name).name for name in names if "/licenses/" in name} == {"LICENSE", "NOTICE"}


@pytest.mark.core
def test_a_cluster_starts_next_to_an_unrelated_services_package(
    installed: dict[str, str], tmp_path: Path
) -> None:
    project = tmp_path / "project"
    (project / "services").mkdir(parents=True)
    (project / "services" / "__init__.py").write_text("raise RuntimeError('not yours')")
    run = (sys.executable, "-m", "pybernetes")
    assert "node node-1 is Ready" in output_of(
        *run, "up", "--runtime=process", cwd=project, env=installed
    )
    status = output_of(*run, "status", cwd=project, env=installed)
    assert [line.split()[1] for line in status.splitlines()[1:8]] == ["ready"] * 6 + ["valid"]
    assert output_of(*run, "--version", cwd=project, env=installed).split()[1] == version_of(ROOT)
    output_of(*run, "protos", "out", cwd=project, env=installed)
    assert protos_in(project / "out") == protos_in(ROOT / "protos")


def test_the_version_increases_per_commit_and_survives_source_copies(tmp_path: Path) -> None:
    full = tmp_path / "full"
    (full / "tools").mkdir(parents=True)
    for name in ("tools/version.py", ".gitattributes"):
        shutil.copy(ROOT / name, full / name)
    git = ("git", "-C", full, "-c", "user.name=a", "-c", "user.email=a@example.com")
    env = {"PATH": os.environ["PATH"]}
    output_of(*git, "init", env=env)
    output_of(*git, "add", ".", env=env)
    release = runpy.run_path(str(ROOT / "tools/version.py"))["RELEASE"]

    def commit(subject: str, second: int) -> str:
        date = {"GIT_COMMITTER_DATE": f"2027-01-02T03:04:0{second}Z"}
        output_of(*git, "commit", "--allow-empty", f"--message={subject}", env=env | date)
        return version_of(full)

    def copies(name: str) -> list[str]:
        output_of(*git, "clone", "--depth=1", full.as_uri(), f"{name}/shallow", env=env)
        output_of(*git, "archive", f"--prefix={name}/archived/", "--output=a.tar", "HEAD", env=env)
        output_of("tar", "-xf", "a.tar", cwd=full)
        shutil.copytree(full / "tools", full / name / "copied/tools")
        return [version_of(full / name / each) for each in ("shallow", "archived", "copied")]

    assert [commit(f"Release {release}", 5), *copies("released")] == [release] * 4
    # the third comes from a clock that lags
    versions = [commit('a "quoted" subject', second) for second in (5, 5, 4, 6)]
    later = f"{release}.202701020304"
    assert versions == [later + each for each in ("05.2", "05.3", "05.4", "06.5")]
    assert Version(release) < Version(versions[0])
    assert copies("later") == [f"{later}06.1", f"{later}06.1", release]
