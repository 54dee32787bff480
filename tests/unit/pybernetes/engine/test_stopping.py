"""Which containers a stop signal can reach."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.engine.container import Container
from pybernetes.engine.stopping import ignores_stop_signal
from tests.support.waiting import until

BLOCK = "s.pthread_sigmask(s.SIG_BLOCK, [s.SIGTERM])"


@pytest.mark.needs("root")
@pytest.mark.parametrize(
    ("script", "stop_signal", "is_ignored"),
    [
        ("time.sleep(99)", "", True),
        ("time.sleep(99)", "SIGINT", False),
        ("s.signal(s.SIGTERM, print); time.sleep(99)", "", False),
        (f"{BLOCK}; time.sleep(99)", "", False),
        (f"{BLOCK}; s.sigwait([s.SIGTERM])", "", False),
    ],
)
def test_the_first_process_gets_only_signals_that_it_expects(
    tmp_path, script, stop_signal, is_ignored
):
    program = f"import signal as s, time; s.signal(s.SIGINT, print); print(flush=True); {script}"
    command = ("unshare", "--pid", "--kill-child", sys.executable, "-S", "-c", program)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            pid = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
            until(lambda: Path(f"/proc/{pid}/wchan").read_text() != "0")
            (tmp_path / "state.json").write_text(json.dumps({"started_at": "now", "pid": pid}))
            (tmp_path / "spec.json").write_text(json.dumps({"stop_signal": stop_signal}))
            assert ignores_stop_signal(Container(tmp_path)) == is_ignored
        finally:
            process.kill()
