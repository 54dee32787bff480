"""Forked programs: their process titles in `ps` and their behaviour under the supervisor."""

import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.cluster.programs import MODULES, exit_reason
from tests.support.paths import ROOT

TITLED = """
import sys
from pathlib import Path
from pybernetes.linux.process_title import set_process_title
set_process_title("node-1", sys.argv[1])
print(Path("/proc/self/cmdline").read_text().rstrip("\\0"), Path("/proc/self/comm").read_text())
"""


@pytest.mark.core
@pytest.mark.parametrize("command", ["short", "pybernetes-nodeagent " + "--flag=value " * 40])
def test_process_title_is_set(command: str) -> None:
    result = subprocess.run(
        [sys.executable, "-c", TITLED, command], capture_output=True, text=True, check=True
    )
    assert result.stdout == f"{command} node-1\n\n"


@pytest.mark.parametrize(("address", "is_set"), [(0, True), (4096, False), (1 << 62, False)])
def test_a_title_is_not_written_to_a_wrong_address(address: int, is_set: bool) -> None:
    wrong_addresses = f"""
from pathlib import Path
read = Path.read_bytes
stat = b"1 (python)" + b" 0" * 45 + b" %d %d 0 %d" % ({address}, {address} * 2, {address} * 2)
Path.read_bytes = lambda path: stat if path.name == "stat" else read(path)
"""
    output = subprocess.check_output([sys.executable, "-c", wrong_addresses + TITLED, "title"])
    assert (output == b"title node-1\n\n") == is_set


@pytest.mark.parametrize("title_bytes", [5, 600, 100_000])
def test_a_title_leaves_the_c_environment_intact(title_bytes: int) -> None:
    program = (
        "import os; from pybernetes.linux.process_title import set_process_title;"
        f"set_process_title('node-1', 'x' * {title_bytes}); os.execv('/usr/bin/env', ['env', '-0'])"
    )
    variables = {b"SSL_CERT_FILE": b"company.pem", b"LC_ALL": b"C.UTF-8", b"EMPTY": b""}
    variables |= {b"BINARY": b"\xff=\n", b"LONG": b"y" * 2000}
    output = subprocess.check_output([sys.executable, "-c", program], env=variables)
    assert dict(each.split(b"=", 1) for each in output.split(b"\0")[:-1]) == variables


def test_every_console_script_can_be_forked() -> None:
    scripts = (ROOT / "pyproject.toml").read_text()
    for program, module in MODULES.items():
        assert f'{program} = "{module}:main"' in scripts


def test_the_exit_reason_has_the_exit_code_and_the_last_log_line(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.write_text("starting\nno such disk\n\n")
    assert exit_reason(log, 1) == "exited with 1: no such disk"
    assert exit_reason(log, -9) == "killed by SIGKILL"
    assert exit_reason(log, -40) == "killed by signal 40"
    log.write_text("")
    assert exit_reason(log, 3) == "exited with 3"
