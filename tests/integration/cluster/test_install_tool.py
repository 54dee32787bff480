"""tools/install, which both actions run."""

import os
import subprocess
import sys
import tempfile
from base64 import b64encode
from collections.abc import Iterator
from importlib import metadata
from importlib.util import source_from_cache
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from tests.support.http_server import Handler, HttpServer
from tests.support.machines.clusters import IMAGE, busybox_archive
from tests.support.machines.lab import Lab
from tests.support.paths import ROOT

from ..node.test_rootless_runtime import NOBODY, as_non_root

pytestmark = [pytest.mark.needs("setpriv"), pytest.mark.timeout(400)]

INSTALL = (sys.executable, ROOT / "tools/install", "venv")
COMPILED_SHARE_MIN = 0.9
"""Of the source that a start imports. If it is less, add to ENTRY_POINTS in start_bytecode.py."""
UNUSED_SHARE_MAX = 0.05


@pytest.fixture
def home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        if as_non_root():
            os.chown(directory, NOBODY, NOBODY)
        yield Path(directory)


def install(home: Path, env: dict[str, str]) -> subprocess.CompletedProcess[str]:
    command = (*as_non_root(), *INSTALL)
    env = env | {"HOME": str(home), "XDG_CACHE_HOME": str(home)}
    return subprocess.run(command, cwd=home, env=env, capture_output=True, text=True)


def compiled_sources(venv: Path) -> set[Path]:
    return {Path(source_from_cache(file)) for file in venv.glob("lib/**/__pycache__/*.pyc")}


def size(files: set[Path]) -> int:
    return sum(file.stat().st_size for file in files)


@pytest.mark.needs("package-index", "busybox", "kubectl")
def test_uv_installs_the_pinned_versions_and_what_a_start_imports_is_compiled(
    home: Path, lab: Lab
) -> None:
    (home / "uv.toml").write_text("required-version = '==0.0.1'")  # the user's project
    result = install(home, os.environ | {"PATH": os.defpath, "UV_SYSTEM_PYTHON": "1"})
    assert result.returncode == 0, result.stderr
    assert "Installing with pip" not in result.stderr
    venv = home / "venv"
    installed = metadata.distributions(path=list(map(str, venv.glob("lib/*/site-packages"))))
    versions = {f"{canonicalize_name(each.name)}=={each.version}" for each in installed}
    unpinned = versions - set((ROOT / "constraints.txt").read_text().split())
    assert {each.partition("==")[0] for each in unpinned} <= {"pybernetes", "pip", "setuptools"}

    compiled = compiled_sources(venv)
    for file in list(venv.glob("lib/**/*.pyc")):
        file.unlink()
    machine = lab.add("runner")
    machine.env = {"PYTHONDONTWRITEBYTECODE": "", "PYBERNETES_KIND_RUNTIME": "process"}
    (machine.directory / "image.tar").write_bytes(busybox_archive())
    kind = (venv / "bin/pybernetes", "kind")
    machine.run(*kind, "create", "cluster", timeout_s=200)
    machine.run(*kind, "load", "image-archive", "image.tar")
    machine.kubectl("run", "web", f"--image={IMAGE}", "--", "httpd", "-f")
    machine.kubectl("wait", "pod/web", "--for=condition=Ready", "--timeout=120s", timeout_s=130)
    machine.power_off()
    imported = compiled_sources(venv)
    assert size(compiled & imported) > COMPILED_SHARE_MIN * size(imported), imported - compiled
    assert size(compiled - imported) < UNUSED_SHARE_MAX * size(imported), compiled - imported

    subprocess.run((*as_non_root(), "rm", "-r", "--force", venv), check=True)  # with root's files


class EmptyIndex(Handler):
    """An index without packages, which is also the proxy for every other host."""

    def do_GET(self) -> None:
        client = self.headers["User-Agent"].partition("/")[0]
        self.owner.requests.add((client, self.path.startswith("/company/")))
        self.send_error(404)

    def do_CONNECT(self) -> None:
        self.owner.requests.add((self.path, False))
        self.send_error(403)


@pytest.mark.parametrize("variable", ["PIP_INDEX_URL", "UV_DEFAULT_INDEX"])
def test_uv_and_then_pip_ask_only_the_users_index(home: Path, variable: str) -> None:
    with HttpServer(EmptyIndex) as server:
        server.requests = set()
        address = f"127.0.0.1:{server.port}"
        env = {
            variable: f"http://jo:secret@{address}/company",
            "HTTPS_PROXY": f"http://{address}",
            "PATH": f"{sys.prefix}/bin:{os.defpath}",
            "PIP_CONFIG_FILE": os.devnull,
        }
        result = install(home, env)
    assert server.requests == {("uv", True), ("pip", True)}
    assert result.returncode == 1
    assert "Installing with pip, which is slower, because uv has failed." in result.stderr
    assert "secret" not in result.stderr
    assert "Cannot install Pybernetes" in result.stderr.splitlines()[-1]


class PrivateIndex(EmptyIndex):
    """An empty index that demands a login."""

    def do_GET(self) -> None:
        if self.headers["Authorization"] == f"Basic {b64encode(b'jo:se/cret').decode()}":
            super().do_GET()
        else:
            self.send_error(401)


@pytest.mark.parametrize(
    ("path", "password", "logged_in"),
    [
        (f"{sys.prefix}/bin:{os.defpath}", "se/cret", {"uv", "pip"}),
        (os.defpath, "se/cret", {"pip"}),
        (os.defpath, "wrong-cret", set()),
    ],
    ids=["with uv", "without uv", "refused"],
)
def test_an_additional_index_gets_its_login_and_pypi_is_asked_too(
    home: Path, path: str, password: str, logged_in: set[str]
) -> None:
    with HttpServer(PrivateIndex) as server:
        server.requests = set()
        address = f"127.0.0.1:{server.port}"
        env = {
            "UV_INDEX": f"company=http://{address}/company",
            "UV_INDEX_COMPANY_USERNAME": "jo",
            "UV_INDEX_COMPANY_PASSWORD": password,
            "HTTPS_PROXY": f"http://{address}",  # so that no request for PyPI leaves this machine
            "PATH": path,
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_RETRIES": "0",
        }
        result = install(home, env)
    assert server.requests == {("pypi.org:443", False), *((tool, True) for tool in logged_in)}
    assert "cret" not in result.stderr
    assert "User for" not in result.stdout
