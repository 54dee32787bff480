"""`pybernetes explore` without pytest. The tutorial's test covers a whole exploration."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from pybernetes.linux import pids
from pybernetes.testbed import reaper
from tests.support import widget_operator
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT
from tests.support.waiting import until
from tests.support.widget_project import GROUP, MANIFESTS

EXAMPLE = ROOT / "examples" / "operator"


def explore(
    tmp_path: Path, scenario: Path, *command: str, flags: Sequence[str] = ()
) -> "subprocess.Popen[str]":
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


def test_sigterm_leaves_no_operator_and_no_files(tmp_path: Path) -> None:
    file = tmp_path / "started"
    script = f'echo $$ "$@" > {file}.new && mv {file}.new {file} && exec sleep 600'
    with explore(tmp_path, EXAMPLE / "scenario", "sh", "-c", script, "sh", "--", "-v") as process:
        try:
            until(file.exists)
        finally:
            process.send_signal(signal.SIGTERM)
        assert process.communicate()[1].endswith("\npybernetes: interrupted\n")
    pid, *arguments = file.read_text().split()
    assert (process.returncode, arguments) == (130, ["--", "-v"])
    assert not pids.start_time(int(pid))
    assert list((tmp_path / "tmp").iterdir()) == []


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("kind: Database, spec: {pubilc: true}", "pubilc"),
        ("kind: Table", "no kind Table in example.com/v1"),
    ],
)
def test_a_refused_object_is_reported_with_its_file(tmp_path: Path, text: str, cause: str) -> None:
    """The CRD's file comes last, but it is installed first."""
    setup = tmp_path / "scenario" / "setup"
    setup.mkdir(parents=True)
    (setup / "crds").symlink_to(EXAMPLE / "scenario" / "setup")
    (setup / "a.yaml").write_text(f"{{apiVersion: example.com/v1, metadata: {{name: a}}, {text}}}")
    (setup.parent / "1.yaml").symlink_to(EXAMPLE / "scenario" / "1-create.yaml")
    with explore(tmp_path, setup.parent, sys.executable) as process:
        message = process.communicate()[1].splitlines()[-1]
    assert process.returncode == 2
    assert message.startswith(f"pybernetes: {setup / 'a.yaml'}: ")
    assert cause in message


def test_the_operator_gets_a_cluster_of_the_requested_version(tmp_path: Path) -> None:
    script = "kubectl get nodes -o=jsonpath={..kubeletVersion} >&2; exit 1"
    flags = ["--kubernetes-version=1.32"]
    with explore(tmp_path, EXAMPLE / "scenario", "sh", "-c", script, flags=flags) as process:
        assert "v1.32.0" in process.communicate()[1]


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
        fork_server = reaper.children(f"/proc/{process.pid}/task/{process.pid}")[0]
        workers = reaper.children(f"/proc/{fork_server}/task/{fork_server}")
        for worker in workers:
            os.kill(worker, signal.SIGKILL)
        report = process.communicate()[0]
    assert (len(workers), process.returncode) == (2, 0)
    assert "Not tried: conflict needs an update or a patch that has a resourceVersion." in report
    assert report.endswith("Plans: 2 passed.\n"), report
