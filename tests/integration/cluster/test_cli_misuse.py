"""Misuse of the command line gets one line that names the cause, never a traceback."""

import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.cli.main import main
from pybernetes.cluster.spec import ClusterSpec, save
from tests.support.local_cluster import PYBERNETES


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYBERNETES_DATA_DIR", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    return tmp_path / "home"


@pytest.mark.quick
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("up --data-dir=~no-such-user/c", "~no-such-user/c: cannot determine the home directory"),
        ("up --scheduler-config=~no-such-user/c", "cannot determine the home directory"),
        ("protos ~no-such-user", "cannot determine the home directory"),
        ("up --scheduler-config=missing.yaml", "missing.yaml: No such file or directory"),
        (
            "up --runtime=cri --rootless-network=host --cri-socket=/no/such.sock",
            "no container runtime at --cri-socket",
        ),
        (f"up --owner={2**70}", "there is no such process"),
        # Without --data-dir, a second line would name any cluster that another user is running.
        ("token --data-dir=home", "there is no cluster in"),
    ],
)
def test_a_bad_argument_is_reported_and_nothing_is_saved(
    command: str, message: str, home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(command.split()) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line
    assert not home.exists()


@pytest.mark.parametrize("seconds", ["nan", "-1", "soon"])
def test_a_timeout_must_be_a_duration(seconds: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["up", f"--timeout={seconds}"])
    assert "--timeout: must be a number of seconds" in capsys.readouterr().err


@pytest.mark.parametrize("flag", ["--data-dir", "--scheduler-config"])
def test_a_symlink_loop_is_reported(flag: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("loop").symlink_to("loop")
    assert main(["up", flag, "loop"]) == 1
    assert "Too many levels of symbolic links" in capsys.readouterr().err


def test_a_wrong_type_in_cluster_json_is_reported(
    home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home.mkdir()
    (home / "cluster.json").write_text('{"format": 1, "nodes": "two"}')
    assert main(["up"]) == 1
    assert "is damaged (nodes has the wrong type)" in capsys.readouterr().err


def test_list_output_separates_a_long_cluster_name_from_its_state(
    home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name = "a-name-that-is-longer-than-the-header"
    save(ClusterSpec(data_dir=home / "clusters" / name, name=name))
    assert main(["list"]) == 0
    assert capsys.readouterr().out.splitlines()[1].split()[:2] == [name, "down"]


def stderr_of(*command: str | Path) -> tuple[int, str]:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    return result.returncode, result.stderr


def test_standard_streams_may_be_closed() -> None:
    assert stderr_of("sh", "-c", '"$0" list <&- >&-', PYBERNETES) == (0, "")


@pytest.mark.needs("root")
def test_a_loopback_interface_that_is_down_is_reported() -> None:
    assert stderr_of("unshare", "-n", PYBERNETES, "up") == (
        1,
        "pybernetes: the loopback interface is down; run `ip link set lo up`\n",
    )


def test_a_service_that_cannot_start_prints_the_cause() -> None:
    module = "pybernetes.services.scheduler"
    code, stderr = stderr_of(sys.executable, "-m", module, "--config=missing.yaml")
    assert code == 1
    assert "Traceback" not in stderr
    assert stderr.endswith("--config missing.yaml: No such file or directory\n")
