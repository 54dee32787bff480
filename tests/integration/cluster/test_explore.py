"""`pybernetes explore` without pytest. The tutorial's test covers a whole exploration."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from pybernetes.cluster.watcher import WAIT_THEN_EXECUTE
from pybernetes.linux import pids
from pybernetes.linux.process_table import arguments_of
from pybernetes.testbed import reaper
from pybernetes.testbed.clusters import STOP_S
from tests.support import widget_operator
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT
from tests.support.waiting import until
from tests.support.widget_project import GROUP, MANIFESTS

EXAMPLE = ROOT / "examples" / "operator"


def explore(
    tmp_path: Path, scenario: Path, *command: str, flags: Sequence[str] = ()
) -> subprocess.Popen[str]:
    (tmp_path / "pytest.py").write_text("raise ImportError('pytest is not installed')")
    (tmp_path / "tmp").mkdir()
    variables = {"PYTHONPATH": str(tmp_path), "TMPDIR": str(tmp_path / "tmp"), "no_proxy": "*"}
    return subprocess.Popen(
        [PYBERNETES, "explore", "--jobs=1", *flags, scenario, "--", *command],
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def workers_of(process: subprocess.Popen[str]) -> list[int]:
    return children_of(children_of(process.pid)[0])  # the first child is the fork server


def children_of(pid: int) -> list[int]:
    """Return the children of a process, except its watcher."""
    children = reaper.children(f"/proc/{pid}/task/{pid}")
    return [child for child in children if WAIT_THEN_EXECUTE not in arguments_of(child)]


def test_sigterm_waits_for_no_stalled_cluster_and_leaves_nothing(tmp_path: Path) -> None:
    """The time limit ends an exploration in the same way."""
    file = tmp_path / "started"
    version = "$(kubectl get nodes -o=jsonpath={..kubeletVersion})"
    script = f'echo $$ {version} "$@" > {file}.new && mv {file}.new {file} && exec sleep 600'
    command = ("sh", "-c", script, "sh", "--", "-v")
    flags = ["--kubernetes-version=1.32"]
    with explore(tmp_path, EXAMPLE / "scenario", *command, flags=flags) as process:
        try:
            until(file.exists)
            (worker,) = workers_of(process)
            os.kill(worker, signal.SIGSTOP)
        finally:
            process.send_signal(signal.SIGTERM)
        assert process.communicate(timeout=STOP_S / 2)[1].endswith("\npybernetes: interrupted\n")
    pid, version, *arguments = file.read_text().split()
    assert (process.returncode, arguments) == (130, ["--", "-v"])
    assert version.startswith("v1.32.0")
    assert not pids.start_time(int(pid))
    assert not pids.start_time(worker)
    assert list((tmp_path / "tmp").iterdir()) == []


def test_a_refused_object_is_reported_with_its_file(tmp_path: Path) -> None:
    """The CRD's file comes last, but it is installed first."""
    setup = tmp_path / "scenario" / "setup"
    setup.mkdir(parents=True)
    (setup / "crds").symlink_to(EXAMPLE / "scenario" / "setup")
    text = "{apiVersion: example.com/v1, kind: Database, metadata: {name: a}, spec: {pubilc: true}}"
    (setup / "a.yaml").write_text(text)
    (setup.parent / "1.yaml").symlink_to(EXAMPLE / "scenario" / "1-create.yaml")
    with explore(tmp_path, setup.parent, sys.executable) as process:
        message = process.communicate()[1].splitlines()[-1]
    assert process.returncode == 2
    assert message.startswith(f"pybernetes: setup: {setup / 'a.yaml'}: ")
    assert "pubilc" in message


@pytest.mark.needs("user-namespaces")
@pytest.mark.timeout(600)
def test_a_project_is_explored_to_the_end_although_its_clusters_die(tmp_path: Path) -> None:
    """Both copies listen on 9443, and the step needs their webhooks also during a downtime."""
    (project := tmp_path / "install.yaml").write_text(MANIFESTS)
    (scenario := tmp_path / "scenario").mkdir()
    widget = f"{{apiVersion: {GROUP}/v2, kind: Widget, metadata: {{name: a}}}}"
    (scenario / "1.yaml").write_text(widget)
    script = f"import runpy; runpy.run_path({widget_operator.__file__!r})['main']({GROUP!r}, '')"
    flags = [f"--deploy={project}", "--jobs=2", "--references=2", "--quiet-time=0.2"]
    flags += ["--plan=downtime *", "--plan=kill *.com default/a *", "--fail-incomplete"]
    with explore(tmp_path, scenario, sys.executable, "-c", script, flags=flags) as process:
        assert process.stderr is not None
        assert any(line.startswith("0/2 plans") for line in process.stderr)
        for worker in (workers := workers_of(process)):
            os.kill(worker, signal.SIGKILL)
        report = process.communicate()[0]
    assert (len(workers), process.returncode) == (2, 0)
    assert "Not tried: conflict needs an update or a patch that has a resourceVersion." in report
    assert report.endswith("Plans: 2 passed.\n"), report
