"""CronJobs, and Jobs created by kubectl and Helm."""

import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.pytest import Pyb


def template() -> dict[str, Any]:
    container = {"name": "work", "image": "shell:1", "command": ["true"]}
    return {"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}}


def run(pyb: Pyb, *command: str) -> str:
    environment = {**os.environ, "KUBECONFIG": str(pyb.kubeconfig)}
    result = subprocess.run(command, env=environment, check=True, capture_output=True, text=True)
    return result.stdout


def cronjob(name: str, **spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "metadata": {"name": name},
        "spec": {"schedule": "@every 1s", "jobTemplate": template(), **spec},
    }


def test_cronjob_creates_jobs_on_schedule(pyb: Pyb) -> None:
    pyb.apply(cronjob("tick"))
    scheduled = pyb.wait(
        CronJob, "tick", lambda found: found.status.last_successful_time is not None
    )
    assert scheduled.status.last_schedule_time is not None
    jobs = pyb.list(Job)
    minute = int(scheduled.status.last_schedule_time.timestamp()) // 60
    assert jobs[0].metadata.name in (f"tick-{minute - 1}", f"tick-{minute}")
    assert jobs[0].metadata.owner_references[0].uid == scheduled.metadata.uid


@pytest.mark.usefixtures("kubectl")
def test_kubectl_creates_a_job_from_a_suspended_cronjob(pyb: Pyb) -> None:
    pyb.apply(cronjob("tick", suspend=True))
    run(pyb, "kubectl", "create", "job", "now", "--from=cronjob/tick")
    run(pyb, "kubectl", "wait", "--for=condition=Complete", "job/now", "--timeout=90s")
    assert [job.metadata.name for job in pyb.list(Job)] == ["now"]


HOOK = """
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: pre-install, helm.sh/hook-delete-policy: hook-succeeded}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: work, image: shell:1, command: ["true"]}]
"""


@pytest.mark.usefixtures("helm")
def test_helm_waits_for_a_hook_job(pyb: Pyb, tmp_path: Path) -> None:
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 0.1.0}")
    (tmp_path / "templates" / "migrate.yaml").write_text(HOOK)
    output = run(pyb, "helm", "install", "my", str(tmp_path), "--timeout=90s")
    assert "STATUS: deployed" in output
    pyb.settle()
    assert pyb.list(Job) == []
