"""A command that waits says so, also into a pipe, and keeps its standard output clean."""

import os
import re
import signal
import subprocess
import sys

from pybernetes.cluster import run_dir
from tests.support.local_cluster import LocalCluster, running

QUICKLY = """
from pybernetes.__main__ import main
from pybernetes.operations import activity
activity.INTERVAL_S = 0.05
raise SystemExit(main())
"""


def test_long_commands_report_what_they_wait_for(tmp_path):
    cluster = LocalCluster(tmp_path / "cluster", runtime="fake")

    def start(*arguments, stream=subprocess.PIPE):
        command = (sys.executable, "-c", QUICKLY, *arguments, f"--data-dir={cluster.data_dir}")
        return subprocess.Popen(command, stdout=stream, stderr=stream, text=True)

    def output_once_reported(text, blocker, *arguments):
        with start(*arguments) as process:
            try:
                assert any(re.fullmatch(rf" +\d+ s  still {text}\n", x) for x in process.stderr)
            finally:
                os.kill(blocker, signal.SIGCONT)
            output = process.communicate()[0]
        assert (process.returncode, "still" in output) == (0, False)
        return output

    with running(cluster):
        agent = cluster.kill("node-1", signal.SIGSTOP)
        saved = output_once_reported("pausing the pods.*", agent, "save", tmp_path / "saved.tar")
        assert saved.startswith("Saved")
        supervisor = run_dir.supervisor_pid(cluster.spec.run)
        os.kill(supervisor, signal.SIGSTOP)
        assert "is up" in output_once_reported("starting the cluster", supervisor, "up")
        start("backup", backup := tmp_path / "backup.tar.gz", stream=None).wait()
        cluster.down()
        assert start("restore", backup, stream=None).wait() == 0  # it execs `up`
