"""A typical database chart keeps its data across helm upgrade, rollback and reinstall."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from pybernetes.api.apps_v1 import Deployment, StatefulSet
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.pytest import Pyb

pytestmark = pytest.mark.invariant

CHART = Path(__file__).parent / "charts" / "database"
CHART_ROW = ["filled by the chart"]
TEST_ROW = ["written by us"]


def helm(pyb: Pyb, *arguments: str) -> str:
    environment = {**os.environ, "KUBECONFIG": str(pyb.kubeconfig)}
    command = ["helm", *arguments, "--wait", "--timeout=90s"]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def run_sql(pyb: Pyb, statement: str) -> object:
    return json.loads(pyb.exec("db-0", "python3", "/programs/ask.py", statement))


@pytest.mark.needs("root")
@pytest.mark.usefixtures("helm", "small_cluster")
def test_database_keeps_its_data_across_upgrade_rollback_and_reinstall(pyb: Pyb) -> None:
    assert "STATUS: deployed" in helm(pyb, "install", "db", str(CHART))
    assert pyb.list(Job) == []  # the hook's Job has completed and was deleted
    run_sql(pyb, "INSERT INTO notes VALUES ('written by us')")
    first = pyb.get(Pod, "db-0").metadata.uid
    readers = pyb.wait(Deployment, "db-readers", lambda obj: obj.status.ready_replicas == 2)
    assert readers.spec.replicas == 2  # set only by the HPA

    helm(pyb, "upgrade", "db", str(CHART), "--set=replicas=2,backup.schedule=@every 1s")
    assert pyb.get(StatefulSet, "db").status.ready_replicas == 2
    assert pyb.get(Pod, "db-0").metadata.uid != first
    assert run_sql(pyb, "SELECT * FROM notes") == [CHART_ROW, TEST_ROW]
    pyb.wait(CronJob, "db-backup", lambda obj: obj.status.last_successful_time is not None)
    (backup_pod, *_) = (obj for obj in pyb.list(Pod, "job-name") if obj.status.phase == "Succeeded")
    assert json.loads(pyb.logs(backup_pod.metadata.name)) == [CHART_ROW, TEST_ROW]

    helm(pyb, "rollback", "db", "1")
    assert pyb.get(StatefulSet, "db").status.replicas == 1
    assert run_sql(pyb, "SELECT * FROM notes") == [CHART_ROW, TEST_ROW]

    helm(pyb, "uninstall", "db")
    pyb.settle()
    assert pyb.list(Pod) == []
    pvcs = {obj.metadata.name: obj.status.phase for obj in pyb.list(PersistentVolumeClaim)}
    assert pvcs == {"data-db-0": "Bound", "data-db-1": "Bound"}

    helm(pyb, "install", "db", str(CHART))
    assert run_sql(pyb, "SELECT * FROM notes") == [CHART_ROW, TEST_ROW]
