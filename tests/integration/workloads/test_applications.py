"""PostgreSQL, Redis and Alertmanager do their jobs on an ordinary user's cluster."""

import json
import shutil
import sys
from collections.abc import Iterator
from urllib.request import urlopen

import pytest

from pybernetes.pytest import Clusters, Pyb
from tests.support import debian_images
from tests.support.local_cluster import run
from tests.support.paths import ROOT
from tests.support.rootless_user import RootlessUser, rootless_user
from tests.support.waiting import until

from ..docs.test_testing import EXAMPLE

pytestmark = [pytest.mark.needs("root", "busybox"), pytest.mark.timeout(400)]

WAIT_S = 120
REDIS = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      securityContext: {fsGroup: 1001}
      initContainers:
        - name: volume-permissions
          image: redis:7
          command: [chown, -R, "1001:1001", /data]
          volumeMounts: [{name: data, mountPath: /data}]
      containers:
        - name: redis
          image: redis:7
          args: [redis-server, --appendonly, "yes", --appendfsync, always]
          securityContext: {runAsUser: 1001, runAsGroup: 1001, capabilities: {drop: [ALL]}}
          readinessProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 1, timeoutSeconds: 10}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
ALERTMANAGER = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: alerts}
spec:
  replicas: 2
  serviceName: peers
  selector: {matchLabels: {app: alerts}}
  template:
    metadata: {labels: {app: alerts}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: alertmanager
          image: alertmanager:0
          args: ["--cluster.listen-address=0.0.0.0:9094", "--cluster.peer=alerts-0.peers:9094"]
          readinessProbe: {tcpSocket: {port: 9093}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: peers}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: alerts}}
---
apiVersion: v1
kind: Service
metadata: {name: alerts}
spec: {selector: {app: alerts}, ports: [{port: 9093}]}
"""


@pytest.fixture(scope="module")
def user() -> Iterator[RootlessUser]:
    with rootless_user() as user:
        user.up("--nodes=2")
        yield user


@pytest.fixture
def pyb(user: RootlessUser, pyb_factory: Clusters) -> Iterator[Pyb]:
    with pyb_factory.existing(user.spec.kubeconfig) as cluster, cluster.namespace() as pyb:
        yield pyb


@pytest.mark.needs("prometheus-alertmanager")
def test_two_alertmanagers_find_their_addresses_and_form_a_cluster(
    user: RootlessUser, pyb: Pyb
) -> None:
    user.load(debian_images.alertmanager())
    pyb.apply(ALERTMANAGER)
    pods = [pyb.wait("pod", f"alerts-{each}", "Ready", timeout_s=WAIT_S) for each in (0, 1)]
    url = f"http://{pyb.address('alerts')}/api/v2/status"

    def peers() -> list[str]:
        with urlopen(url, timeout=WAIT_S) as response:
            return sorted(each["address"] for each in json.load(response)["cluster"]["peers"])

    until(peers, sorted(f"{each['status']['podIP']}:9094" for each in pods))


@pytest.mark.invariant
@pytest.mark.needs("redis-server")
def test_redis_with_volume_permissions_keeps_its_data(user: RootlessUser, pyb: Pyb) -> None:
    def redis(*command: str) -> str:
        pyb.settle(WAIT_S)
        pyb.wait("pod", "redis-0", "Ready", timeout_s=WAIT_S)
        return pyb.exec("redis-0", "redis-cli", *command, container="redis").strip()

    user.load(debian_images.redis())
    pyb.apply(REDIS)
    assert redis("set", "orders", "42") == "OK"
    user.run("down")
    user.up()
    assert redis("get", "orders") == "42"


@pytest.mark.needs("postgres", "helm", "kubectl")
def test_the_postgresql_example_of_the_manual_passes_and_leaves_no_foreign_files() -> None:
    example = dict(EXAMPLE.findall((ROOT / "docs/testing.md").read_text()))["test_postgres.py"]
    with rootless_user() as user:
        (user.home / "test_postgres.py").write_text(example)
        (user.home / "postgres.tar").write_bytes(debian_images.postgres())
        shutil.copytree(ROOT / "examples/postgres", user.home / "examples/postgres")
        pytest_command = (sys.executable, "-m", "pytest", "--basetemp=tmp", "test_postgres.py")
        assert "1 passed" in run(*user.prefix, *pytest_command, timeout_s=3 * WAIT_S)
        run(*user.prefix, "rm", "-r", "tmp")
