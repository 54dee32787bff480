"""tools/install takes packages only from where the user's settings of pip and uv say."""

import ast
import hashlib
import importlib
import io
import platform
import ssl
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from pybernetes.cluster.pki import issuer
from tests.support.http_server import Handler, HttpServer
from tests.support.paths import ROOT

MIRROR = "https://mirror.test/simple"
LOGIN = {"UV_INDEX_MY_TEAM_USERNAME": "jo", "UV_INDEX_MY_TEAM_PASSWORD": "s@ /t"}
MIRROR_WITH_LOGIN = "https://jo:s%40%20%2Ft@mirror.test/simple"
SYSTEM_CAS = {"UV_SYSTEM_CERTS": "true"}
PROGRAM = b"the program"
PRINT_PIP_SETTINGS = """
from pip._internal.commands import create_command
parser = create_command("install").parser
parser.config.load()
print(dict(parser._get_ordered_configuration_items()))
"""
"""`pip config list` shows the value of every file, and not which one wins."""


@pytest.fixture
def index_settings(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.syspath_prepend(ROOT / "tools/install")
    return importlib.import_module("index_settings")


def write(directory: Path, files: dict[str, str]) -> dict[str, str]:
    """Write files; return an environment that has them as its home and system directory."""
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return {"HOME": str(directory), "XDG_CONFIG_DIRS": f"{directory}/system"}


@pytest.mark.long
@pytest.mark.parametrize("named", ["", "named.conf", "missing.conf", "/dev/null"])
def test_the_same_files_are_read_as_by_pip(index_settings, tmp_path: Path, named: str) -> None:
    files = {
        "system/pip/pip.conf": "[global]\nindex_url = system\ncert = system\nproxy = system",
        ".pip/pip.conf": "[global]\nindex-url = legacy\nretries = 1",
        ".config/pip/pip.conf": "[global]\nindex-url = user\nfind-links =\n a\n b",
        "named.conf": "[global]\ncert = named",
    }
    env = write(tmp_path, files) | {"PIP_PROXY": "variable"}
    if named:
        env["PIP_CONFIG_FILE"] = str(tmp_path / named)
    printed = subprocess.check_output((sys.executable, "-c", PRINT_PIP_SETTINGS), env=env)
    expected = ast.literal_eval(printed.decode())
    expected.pop("config-file", None)
    assert index_settings.read(env).of_pip == expected


@pytest.mark.parametrize(
    ("files", "variables", "index"),
    [
        ({}, {"PIP_INDEX_URL": MIRROR, "UV_DEFAULT_INDEX": "other"}, MIRROR),
        ({"pip.conf": f"[install]\nindex-url={MIRROR}\n[global]\nindex-url=other"}, {}, MIRROR),
        ({}, {"UV_INDEX_URL": f"{MIRROR}?a=b"}, f"{MIRROR}?a=b"),
        ({}, {"UV_DEFAULT_INDEX": f"company={MIRROR}"}, MIRROR),
        ({".config/uv/uv.toml": f"[[index]]\nurl='{MIRROR}'\ndefault=true"}, {}, MIRROR),
        ({"system/uv/uv.toml": f"[pip]\nindex-url='{MIRROR}'"}, {}, MIRROR),
        ({}, {"UV_INDEX": "company=other", "UV_DEFAULT_INDEX": MIRROR}, MIRROR),
        ({}, {"PIP_INDEX_URL": MIRROR, "UV_OFFLINE": "1"}, MIRROR),
        ({}, {"PIP_NO_INDEX": "1"}, None),
        ({}, {"UV_OFFLINE": "1"}, None),
    ],
)
def test_the_index_of_either_tool_is_used(index_settings, tmp_path, files, variables, index):
    # /dev/null also hides the host's /etc/pip.conf.
    pip_file = f"{tmp_path}/pip.conf" if "pip.conf" in files else "/dev/null"
    env = write(tmp_path, files) | variables | {"PIP_CONFIG_FILE": pip_file}
    settings = index_settings.read(env)
    assert index_settings.index_url(settings) == index
    for_pip = index_settings.pip_environment(settings, {})
    assert ("PIP_NO_INDEX" in for_pip) is (index is None)
    assert index is None or for_pip["PIP_INDEX_URL"] == index


@pytest.mark.parametrize(
    ("table", "variables"),
    [
        ("", {"UV_INDEX": f"my-team={MIRROR}"}),
        (f"[[index]]\nname='my-team'\nurl='{MIRROR}'\n[[index]]\nurl='x'\nexplicit=true", {}),
    ],
)
def test_an_additional_index_keeps_pypi_and_its_login(index_settings, tmp_path, table, variables):
    env = write(tmp_path, {".config/uv/uv.toml": table}) | variables | LOGIN
    settings = index_settings.read(env | {"PIP_CONFIG_FILE": "/dev/null"})
    assert index_settings.index_url(settings) == index_settings.PYPI
    assert index_settings.pip_environment(settings, {}) == {
        "PIP_EXTRA_INDEX_URL": MIRROR_WITH_LOGIN,
        "PIP_NO_INPUT": "true",
    }
    assert index_settings.uv_environment(settings, env) == env | SYSTEM_CAS


def test_a_default_index_keeps_its_login(index_settings, tmp_path) -> None:
    variables = {"UV_DEFAULT_INDEX": f"my-team={MIRROR}", "PIP_CONFIG_FILE": "/dev/null"}
    settings = index_settings.read(write(tmp_path, {}) | variables | LOGIN)
    assert index_settings.pip_environment(settings, {}) == {"PIP_INDEX_URL": MIRROR_WITH_LOGIN}


def test_the_users_choice_of_cas_for_uv_stays(index_settings) -> None:
    variables = {"UV_SYSTEM_CERTS": "false"}
    assert index_settings.uv_environment(index_settings.Settings({}, {}), variables) == variables


def test_uv_gets_the_settings_of_pip(index_settings, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    write(tmp_path, {"ca.pem": ""})
    of_pip = {"extra-index-url": "\none\ntwo", "cert": "ca.pem", "find-links": ".", "no-index": "1"}
    settings = index_settings.Settings(of_pip, {})
    assert index_settings.uv_environment(settings, {"REQUESTS_CA_BUNDLE": "other.pem"}) == {
        "REQUESTS_CA_BUNDLE": "other.pem",
        "SSL_CERT_FILE": f"{tmp_path}/ca.pem",
        "UV_EXTRA_INDEX_URL": "one two",
        "UV_INDEX_STRATEGY": "unsafe-best-match",
        **SYSTEM_CAS,
    }
    assert index_settings.uv_flags(settings) == [f"--find-links={tmp_path}", "--no-index"]


def test_uvs_own_indexes_do_not_override_that_of_pip(index_settings) -> None:
    settings = index_settings.Settings({"index-url": MIRROR}, {})
    assert index_settings.uv_environment(settings, {"UV_INDEX": "other", "UV_OFFLINE": "1"}) == {
        "UV_DEFAULT_INDEX": MIRROR,
        "UV_NO_CONFIG": "true",
        **SYSTEM_CAS,
    }


@pytest.mark.parametrize("name", ["constraint", "find-links"])
def test_a_login_that_uv_would_get_in_a_flag_needs_pip(index_settings, name) -> None:
    settings = index_settings.Settings({name: "https://jo:secret@mirror.test"}, {})
    obstacle = index_settings.obstacle_to_uv(settings)
    assert obstacle == f"uv would show the login of {name} in the process list"


def test_a_setting_that_uv_would_ignore_needs_pip(index_settings) -> None:
    settings = index_settings.Settings({"break-system-packages": "1", "no-binary": "grpcio"}, {})
    assert index_settings.obstacle_to_uv(settings) == "only pip has these settings: no-binary"


def test_the_error_for_an_invalid_file_does_not_quote_it(index_settings, tmp_path) -> None:
    env = write(tmp_path, {".pip/pip.conf": "index-url = https://jo:secret@mirror.test"})
    with pytest.raises(ValueError, match=r"/\.pip/pip.conf is not a valid [a-z ]+$"):
        index_settings.read(env)


class Index(Handler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path in self.owner.files else 404)
        self.end_headers()
        self.wfile.write(self.owner.files.get(self.path, b""))


@pytest.fixture
def index(index_settings, tmp_path, monkeypatch):
    """An index with a CA of its own, and uv 1.2 in it."""
    monkeypatch.setenv("no_proxy", "*")
    wheel = io.BytesIO()
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("uv-1.2.data/scripts/uv", PROGRAM)
    tags = f"manylinux_2_17_{platform.machine()}.musllinux_1_1_{platform.machine()}"
    names = (f"uv-1.21-py3-none-{tags}", "uv-1.2-py3-none-win32", f"uv-1.2-py3-none-{tags}")
    sha256 = hashlib.sha256(wheel.getvalue()).hexdigest()
    page = "".join(f'<a href="../../{name}.whl#sha256={sha256}">{name}</a>' for name in names)
    files = issuer.issue(issuer.make_ca(tmp_path), "index", (), ["127.0.0.1"], tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    with HttpServer(Index, tls) as server:
        server.wheel_path = f"/{names[-1]}.whl"
        server.files = {"/simple/uv/": page.encode(), server.wheel_path: wheel.getvalue()}
        url = f"https://127.0.0.1:{server.port}/simple"
        server.settings = index_settings.Settings({"index-url": url, "cert": str(files.ca)}, {})
        yield server


@pytest.mark.core
def test_uv_is_downloaded_from_the_users_index_and_verified(index, tmp_path) -> None:
    download = importlib.import_module("uv_wheel").download
    download("1.2", index.settings, tmp_path / "uv")
    assert (tmp_path / "uv").read_bytes() == PROGRAM
    with pytest.raises(OSError, match="lists no wheel of uv 1.3"):
        download("1.3", index.settings, tmp_path / "other")
    index.files[index.wheel_path] += b"damaged"
    with pytest.raises(OSError, match="does not have the checksum"):
        download("1.2", index.settings, tmp_path / "other")
    del index.settings.of_pip["cert"]
    with pytest.raises(OSError, match="CERTIFICATE_VERIFY_FAILED"):
        download("1.2", index.settings, tmp_path / "other")
    assert not (tmp_path / "other").exists()
