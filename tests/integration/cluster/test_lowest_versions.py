"""A smoke test on the lowest versions of all dependencies that have wheels for this Python."""

import json
import os
import subprocess
import sys
from importlib import metadata
from pathlib import Path

import pytest

from tests.support.local_cluster import run
from tests.support.paths import ROOT
from tests.support.requirements import OLD_PYTHON

TIMEOUT_S = 500
pytestmark = [pytest.mark.needs("package-index"), pytest.mark.timeout(TIMEOUT_S)]

UV = (sys.executable, "-m", "uv")
LOWEST = ("--resolution=lowest-direct", "--only-binary=:all:", "--no-binary=pysyncobj")
PROMISED = ("grpcio==1.75.", "numpy==2.3.", "passlib==1.7.4", "protobuf==5.29.")
GENERATOR_OF_PROTOBUF_5 = "grpcio-tools==1.71.0"
TEST_TOOLS = ("hypothesis", "pytest", "pytest-asyncio", "pytest-timeout", "pytest-xdist")
SMOKE_TESTS = (
    "contract/test_rpc_services.py",
    "integration/apiserver/test_transports.py::test_connect_reaches_the_cluster_from_either_transport",
    "integration/apiserver/test_typed_grpc_streams.py::test_streams_carry_data_in_both_directions",
    "integration/network/test_ingress.py::test_basic_auth_follows_its_secret",
    "property/test_scheduler_columns.py",
    "unit/pybernetes/component/test_proxy_connections.py",
    "unit/services/proxy/core/gateway/test_passwords.py",
)


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The interpreter of a virtualenv that has the lowest versions."""
    venv = tmp_path_factory.mktemp("lowest")
    install = (*UV, "pip", "install", f"--python={venv}")
    run(*UV, "venv", f"--python={sys.executable}", venv)
    run(*install, *LOWEST, "--requirements", ROOT / "pyproject.toml")
    run(*install, "--no-deps", "--editable", ROOT)
    run(*install, *(f"{each}=={metadata.version(each)}" for each in TEST_TOOLS))
    if sys.version_info < (3, 15):
        installed = run(*UV, "pip", "freeze", f"--python={venv}")
        assert [each for each in PROMISED if each not in installed] == []
    return venv / "bin/python"


def test_clusters_run_on_both_transports_with_numpy_and_passlib(
    python: Path, tmp_path: Path
) -> None:
    tests = (f"{ROOT}/tests/{each}" for each in SMOKE_TESTS)
    options = ("-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path}")
    run(python, "-m", "pytest", *options, *tests, timeout_s=TIMEOUT_S)


@pytest.mark.needs("python3.11")
def test_the_oldest_generator_writes_the_same_code(tmp_path: Path) -> None:
    """Its code is valid on every later protobuf and grpcio. Its wheels end at Python 3.13."""
    python = tmp_path / "venv/bin/python"
    run(*UV, "venv", f"--python={OLD_PYTHON}", "--no-project", tmp_path / "venv")
    run(*UV, "pip", "install", f"--python={python}", GENERATOR_OF_PROTOBUF_5)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # for mypy-protobuf
    env = {**os.environ, "PYTHON": str(python), "PATH": path}
    run("bash", ROOT / "tools/genproto.sh", "rpc", "--check", env=env)


def test_doctor_names_a_protobuf_that_is_too_old(python: Path, tmp_path: Path) -> None:
    """It changes the virtualenv, so it is the last test."""

    def doctor() -> tuple[int, list[dict[str, str]]]:
        command = (python, "-m", "pybernetes", "doctor", "--json")
        env = {**os.environ, "PYBERNETES_DATA_DIR": str(tmp_path / "data")}
        result = subprocess.run(command, env=env, stdout=subprocess.PIPE, check=False)
        return result.returncode, json.loads(result.stdout)["checks"]

    _, [packages, *_] = doctor()
    assert (packages["name"], packages["status"]) == ("packages", "ok")

    run(*UV, "pip", "install", f"--python={python}", "protobuf==4.25.8")
    code, checks = doctor()
    assert (code, {each["name"] for each in checks}) == (1, {"packages"})
    fixes = {each["message"].split()[0]: each["fix"] for each in checks}
    assert "protobuf" in fixes["grpcio-health-checking"]
    assert all(each["message"].endswith("but 4.25.8 is installed") for each in checks)

    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # for uv
    run("sh", "-ec", "\n".join(fixes.values()), env={**os.environ, "PATH": path})
    assert doctor()[1][0] == packages
