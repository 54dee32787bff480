"""The controllers that Kubernetes 1.37 adds or extends, with their RBAC roles."""

import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.autoscaling_v1 import HorizontalPodAutoscaler as HpaV1
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler as Hpa
from pybernetes.api.certificates_v1 import ClusterTrustBundle
from pybernetes.api.core_v1 import ConfigMap, PersistentVolumeClaim, Pod, ResourceQuota
from pybernetes.api.resource_v1 import DeviceTaintRule
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.http_server import Handler, HttpServer
from tests.support.signer_objects import stub_request

pytestmark = [pytest.mark.core, pytest.mark.needs("kubectl")]

SCALED = """
apiVersion: v1
kind: Service
metadata: {name: metrics}
spec: {type: ExternalName, externalName: localhost}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.external.metrics.k8s.io}
spec:
  group: external.metrics.k8s.io
  version: v1beta1
  service: {namespace: NAMESPACE, name: metrics, port: PORT}
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: app}]}
"""
HPA = """
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 0
  maxReplicas: 5
  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
  metrics:
    - type: External
      external: {metric: {name: queue}, target: {type: AverageValue, averageValue: 10}}
"""
STORAGE = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /data}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: ""}
"""
DEVICE = """
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu}
spec: {}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: gpus}
spec:
  driver: gpu.example.com
  allNodes: true
  pool: {name: all, generation: 1, resourceSliceCount: 1}
  devices: [{name: gpu-0}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: gpu}
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}
"""
RULE = """
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: broken}
spec:
  deviceSelector: {driver: gpu.example.com}
  taint: {key: example.com/broken, effect: None}
"""


class Queue(Handler):
    """The external metrics API, with one metric."""

    owner: Any

    def do_GET(self) -> None:
        item = {"metricName": "queue", "value": str(self.owner.length)}
        body = json.dumps({"items": [item], "resources": []}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(kubernetes_version="1.37", runtime="fake") as started:
        yield started


@pytest.fixture
def pyb(cluster: Cluster) -> Iterator[Pyb]:
    with cluster.namespace() as namespace:
        yield namespace


@pytest.fixture
def queue(tmp_path: Path) -> Iterator[Any]:
    files = issue(make_ca(tmp_path), "metrics", (), ("localhost",), tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    with HttpServer(Queue, tls) as server:
        yield server


def pod(**spec: Any) -> dict[str, Any]:
    spec["containers"] = [{"name": "main", "image": "app"}]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "user"}, "spec": spec}


def test_an_hpa_scales_to_zero_and_back_but_respects_the_users_zero(pyb: Pyb, queue: Any) -> None:
    def replicas_at(length: int) -> int | None:
        queue.length = length
        pyb.clock.advance("16s")
        return pyb.get(Deployment, "web").spec.replicas

    queue.length = 10
    pyb.apply(SCALED.replace("NAMESPACE", pyb.namespace).replace("PORT", str(queue.port)))
    pyb.wait("APIService", "v1beta1.external.metrics.k8s.io", "Available")
    pyb.apply(HPA)
    assert [replicas_at(length) for length in (10, 0, 0, 25)] == [1, 0, 0, 3]
    pyb.patch(Deployment, "web", {"spec": {"replicas": 0}})
    assert replicas_at(25) == 0

    pyb.patch(HpaV1, "web", {"metadata": {"labels": {"same": "spec"}}})
    pyb.patch(HpaV1, "web", {"spec": {"maxReplicas": 6}})
    old = pyb.wait(HpaV1, "web", lambda hpa: hpa.status.observed_generation == 2)
    assert (old.metadata.generation, old.spec.min_replicas) == (2, 0)
    conditions = json.loads(old.metadata.annotations["autoscaling.alpha.kubernetes.io/conditions"])
    assert (conditions[1]["reason"], conditions[1]["observedGeneration"]) == ("ScalingDisabled", 2)
    pyb.delete(Hpa, "web")
    pyb.delete("APIService", "v1beta1.external.metrics.k8s.io")


def test_a_pvc_is_unused_without_pods(pyb: Pyb) -> None:
    pyb.apply(STORAGE)
    pyb.wait(PersistentVolumeClaim, "data", "Unused")
    pyb.apply(pod(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]))
    pyb.wait(PersistentVolumeClaim, "data", lambda pvc: pvc.status.conditions[0].status == "False")
    pyb.delete(Pod, "user")
    pyb.wait(PersistentVolumeClaim, "data", "Unused")


def test_a_device_taint_rule_reports_a_dry_run_and_then_evicts(pyb: Pyb) -> None:
    pyb.apply(DEVICE)
    pyb.apply(pod(resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}]))
    pyb.wait(Pod, "user", "PodScheduled")
    pyb.apply(RULE)
    rule = pyb.wait(DeviceTaintRule, "broken", lambda rule: bool(rule.status.conditions))
    assert "1 pod would be evicted in 1 namespace" in rule.status.conditions[0].message
    pyb.patch(DeviceTaintRule, "broken", {"spec": {"taint": {"effect": "NoExecute"}}})
    pyb.settle()
    pyb.clock.advance("11s")
    (condition,) = pyb.get(DeviceTaintRule, "broken").status.conditions
    assert (pyb.list(Pod), condition.message) == (
        [],
        "1 pod evicted since starting the controller.",
    )


def test_the_api_servers_trust_bundle_is_the_root_ca_and_owns_like_any_object(pyb: Pyb) -> None:
    pyb.settle()
    (bundle,) = pyb.list(ClusterTrustBundle)
    assert bundle.spec.trust_bundle == pyb.get(ConfigMap, "kube-root-ca.crt").data["ca.crt"]
    name = bundle.metadata.name
    uid = bundle.metadata.uid
    owner = {"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle", "name": name}
    meta = {"name": "owned", "ownerReferences": [owner | {"uid": uid}]}
    pyb.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta})
    pyb.kubectl("delete", "clustertrustbundle", name)
    pyb.settle()
    assert pyb.get(ClusterTrustBundle, name).metadata.uid != uid
    assert [each.metadata.name for each in pyb.list(ConfigMap)] == ["kube-root-ca.crt"]


def test_pod_certificate_requests_count_in_quotas_expire_and_go_with_their_namespace(
    cluster: Cluster, pyb: Pyb
) -> None:
    spec = {
        f"{each}{key}": "a" for each in ("pod", "serviceAccount", "node") for key in ("Name", "UID")
    }
    spec |= {"signerName": "example.com/signer", "stubPKCS10Request": stub_request()}
    head = {"apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest"}
    request = head | {"metadata": {"name": "a"}, "spec": spec}
    count = "count/podcertificaterequests.certificates.k8s.io"
    pyb.apply(request)
    pyb.kubectl("create", "quota", "requests", f"--hard={count}=5")
    pyb.wait(ResourceQuota, "requests", lambda quota: quota.status.used == {count: "1"})
    pyb.clock.advance("15m")
    pyb.wait(ResourceQuota, "requests", lambda quota: quota.status.used == {count: "0"})
    with cluster.namespace() as other:
        other.apply(request)
        other.kubectl("delete", "namespace", other.namespace)
    assert pyb.kubectl("get", "podcertificaterequests", "-A", "-o", "name") == ""
