"""Runs kube-scheduler against the Pybernetes API server and parses decisions from its log."""

import os
import queue
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import field
from pathlib import Path

import yaml

from pybernetes.primitives.dataclass import dataclass
from tests.support.apiserver_process import ApiServerProcess

VARIABLE = "KUBE_SCHEDULER"
"""The environment variable with the path of kube-scheduler."""

DECISION_TIMEOUT_S = 30.0
_FIELD = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*"|\S+)')
_SCORED = '"Plugin scored node for pod"'
_BOUND = '"Successfully bound pod to node"'
_FAILED = '"Error scheduling pod; retrying"'
_UPDATED = '"Update event for scheduled pod"'
_UNSCHEDULABLE = '"Unable to schedule pod; no fit; waiting"'


@dataclass
class Decision:
    """A scheduling decision and its details."""

    node: str = ""
    """Empty if the pod is unschedulable."""
    feasible: int = 0
    scores: dict[str, dict[str, int]] = field(default_factory=dict)
    """Weighted scores by node and plugin; empty when only one node is feasible."""
    message: str = ""
    """The reason why the pod is unschedulable."""
    has_failed: bool = False


def program() -> str | None:
    """Return the path of kube-scheduler, or None if it is not installed."""
    return shutil.which(os.environ.get(VARIABLE) or "kube-scheduler")


class KubeScheduler:
    """A running kube-scheduler."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._process = process
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def decision(self, pod: str) -> Decision:
        """Wait for the decision on a pod, given as namespace/name. Raises AssertionError."""
        result = Decision()
        while True:
            line = self._next_line(pod)
            fields = {key: value.strip('"') for key, value in _FIELD.findall(line)}
            if _SCORED in line:
                by_plugin = result.scores.setdefault(fields["node"], {})
                by_plugin[fields["plugin"]] = int(fields["score"])
            elif _BOUND in line:
                result.node, result.feasible = fields["node"], int(fields["feasibleNodes"])
                return result
            elif _FAILED in line:
                return Decision(has_failed=True)
            elif _UNSCHEDULABLE in line:
                result.message = fields["err"].replace('\\"', '"')
                return result

    def wait_for_update(self, pod: str) -> None:
        """Wait for an update of a bound pod, which follows all earlier events of bound pods."""
        while _UPDATED not in self._next_line(pod):
            pass

    def _next_line(self, pod: str) -> str:
        with suppress(queue.Empty):
            while f'pod="{pod}"' not in (line := self._lines.get(timeout=DECISION_TIMEOUT_S)):
                pass
            return line
        raise AssertionError(f"kube-scheduler says nothing about {pod}")

    def close(self) -> None:
        """Stop the process."""
        self._process.terminate()
        self._process.wait(10)
        self._reader.join()

    def _read(self) -> None:
        assert self._process.stderr is not None
        with self._process.stderr as lines, suppress(ValueError):
            for line in lines:
                self._lines.put(line)


@contextmanager
def running_kube_scheduler(
    api: ApiServerProcess, path: str, **more: object
) -> Iterator[KubeScheduler]:
    """Run kube-scheduler, scoring all nodes. `more` are extra configuration fields."""
    environment = api.environment()
    settings = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "leaderElection": {"leaderElect": False},
        "percentageOfNodesToScore": 100,
        "clientConnection": {"kubeconfig": environment["KUBECONFIG"], "qps": 1000, "burst": 1000},
        **more,
    }
    file: Path = api.directory / "kube-scheduler.yaml"
    file.write_text(yaml.safe_dump(settings))
    command = [path, f"--config={file}", "--secure-port=0", "-v=2"]
    command.append("--vmodule=schedule_one=10,eventhandlers=4")
    # Otherwise it logs its decision before it has deleted the victims.
    command.append("--feature-gates=SchedulerAsyncPreemption=false")
    process = subprocess.Popen(
        command, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, env=environment, text=True
    )
    scheduler = KubeScheduler(process)
    try:
        yield scheduler
    finally:
        scheduler.close()
