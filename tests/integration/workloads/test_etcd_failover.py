"""A user's etcd of three members survives each fault of its leader's node, without root."""

import base64
import itertools
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from urllib.request import Request

import pytest

from pybernetes.pytest import Clusters, CommandError, Pyb
from tests.support import debian_images
from tests.support.http_client import send
from tests.support.rootless_user import RootlessUser, rootless_user
from tests.support.waiting import until

pytestmark = [
    pytest.mark.needs("root", "busybox", "nft", "etcd", "etcdctl"),
    pytest.mark.invariant,
    pytest.mark.timeout(400),
]

MEMBERS = ("etcd-0", "etcd-1", "etcd-2")
WAIT_S = 120
WRITE_TIMEOUT_S = 0.5
WRITE_INTERVAL_S = 0.05
WRITES_PER_STEP = 10
MANIFEST = """
apiVersion: v1
kind: Service
metadata: {name: peers}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: etcd}}
---
apiVersion: v1
kind: Service
metadata: {name: etcd}
spec: {selector: {app: etcd}, ports: [{port: 2379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd}
spec:
  replicas: 3
  serviceName: peers
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: etcd}}
  template:
    metadata: {labels: {app: etcd}}
    spec:
      terminationGracePeriodSeconds: 1
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: etcd}}}
      containers:
        - name: etcd
          image: etcd:debian
          command:
            - etcd
            - --name=$(POD)
            - --data-dir=/data/etcd
            - --pre-vote
            - --listen-client-urls=http://0.0.0.0:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --advertise-client-urls=http://$(POD).peers:2379
            - --initial-advertise-peer-urls=http://$(POD).peers:2380
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - name: ETCD_INITIAL_CLUSTER
              value: "etcd-0=http://etcd-0.peers:2380,etcd-1=http://etcd-1.peers:2380,\\
                etcd-2=http://etcd-2.peers:2380"
          readinessProbe: {tcpSocket: {port: 2379}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""


@pytest.fixture(scope="module")
def user() -> Iterator[RootlessUser]:
    with rootless_user() as user:
        user.up("--nodes=3")
        debian_images.write_context(user.home / "etcd", "etcd", "etcdctl")
        user.run("build", "--tag=etcd:debian", "etcd")
        yield user


@pytest.fixture(scope="module")
def pyb(user: RootlessUser, pyb_factory: Clusters) -> Iterator[Pyb]:
    with pyb_factory.existing(user.spec.kubeconfig) as cluster, cluster.namespace() as pyb:
        pyb.apply(MANIFEST)
        pyb.wait("statefulset/etcd", "jsonpath={.status.readyReplicas}=3", timeout_s=WAIT_S)
        yield pyb


@contextmanager
def writing(address: str, prefix: str) -> Iterator[list[str]]:
    """Write new keys in the background; yield the growing list of those acknowledged."""
    acknowledged: list[str] = []
    is_over = threading.Event()

    def write() -> None:
        for number in itertools.count():
            key = f"{prefix}/{number}"
            body = json.dumps({"key": base64.b64encode(key.encode()).decode()}).encode()
            request = Request(f"http://{address}/v3/kv/put", body)
            with (
                suppress(OSError, HTTPException),
                send(request, timeout_s=WRITE_TIMEOUT_S) as response,
            ):
                if response.status == 200:  # even if the body is lost
                    acknowledged.append(key)
            if is_over.wait(WRITE_INTERVAL_S):
                return

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield acknowledged
        finally:
            is_over.set()
        writer.result()


def wait_for_more(acknowledged: list[str]) -> None:
    goal = len(acknowledged) + WRITES_PER_STEP
    until(lambda: len(acknowledged) >= goal, what="acknowledged writes")


def leaders(pyb: Pyb, members: list[str]) -> list[str]:
    """Return each of these members that claims to be the leader."""
    found = []
    for member in members:
        (endpoint,) = json.loads(pyb.exec(member, "etcdctl", "endpoint", "status", "-w=json"))
        status = endpoint["Status"]
        if status.get("leader") == status["header"]["member_id"]:
            found.append(member)
    return found


def keys_of(pyb: Pyb, member: str, prefix: str) -> set[str]:
    """Read linearizably, which waits until the member has caught up."""
    return set(pyb.exec(member, "etcdctl", "get", "--prefix", "--keys-only", prefix).split())


@pytest.mark.parametrize("fault", ["stop", "pause", "isolate"])
def test_another_member_leads_and_no_acknowledged_write_is_lost(
    user: RootlessUser, pyb: Pyb, fault: str
) -> None:
    with writing(pyb.address("etcd"), fault) as acknowledged:
        wait_for_more(acknowledged)
        old_leader = until(lambda: leaders(pyb, list(MEMBERS)))[0]
        others = [member for member in MEMBERS if member != old_leader]
        user.run("node", fault, pyb.get("pod", old_leader)["spec"]["nodeName"])
        try:
            if fault == "isolate":
                with pytest.raises(CommandError, match=r"deadline exceeded|request timed out"):
                    pyb.exec(old_leader, "etcdctl", "--command-timeout=1s", "put", "lost", "")
            until(lambda: leaders(pyb, others), what="a new leader")
            wait_for_more(acknowledged)
        finally:
            user.run("node", "heal")
        until(lambda: keys_of(pyb, old_leader, fault), ignoring=(Exception,))
        wait_for_more(acknowledged)

    for member in MEMBERS:
        assert set(acknowledged) - keys_of(pyb, member, fault) == set()
