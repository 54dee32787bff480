"""A cluster that release 0.3.0 created keeps Kubernetes 1.36, until it is raised to 1.37."""

import json

import pytest
import yaml

from tests.support.waiting import until

pytestmark = [pytest.mark.invariant, pytest.mark.needs("package-index"), pytest.mark.timeout(900)]

BUNDLE = {"clusterTrustBundle": {"name": "none", "path": "ca.crt", "optional": True}}
POD = {
    "resources": {"requests": {"cpu": "10m"}},
    "containers": [{"name": "main", "image": "a", "resources": {"limits": {"cpu": "10m"}}}],
    "volumes": [{"name": "trust", "projected": {"sources": [BUNDLE]}}],
}
"""A spec whose defaults and gated fields differ between the two versions."""
OTHERS = """
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 1}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, hostPath: {path: /none}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Mi}}}
"""
WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet")


def workload(kind, name="web"):
    labels = {"app": f"{kind}-{name}"}
    template = {"metadata": {"labels": labels}, "spec": POD}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


@pytest.mark.core
def test_no_workload_rolls_out(lab, install):
    def settled():
        """Return each workload, revision and pod, after applying the same manifests again."""
        machine.kubectl("apply", "-f", "-", stdin=manifests)
        for kind in WORKLOADS:  # once a new one has rolled out, its controller has seen the old one
            machine.kubectl("create", "-f", "-", stdin=json.dumps(workload(kind, "probe")))
            for name in ("probe", "web"):
                machine.kubectl("rollout", "status", f"{kind}/{name}", "--timeout=60s")
            machine.kubectl("delete", f"{kind}/probe", "--cascade=foreground")
        kinds = "deployments,statefulsets,daemonsets,replicasets,controllerrevisions,pods"
        items = machine.kubectl_json("get", kinds)["items"]
        return {each["metadata"]["uid"]: (each["kind"], each.get("spec")) for each in items}

    def unused():
        return machine.kubectl("get", "pvc/data", "-o=jsonpath={.status.conditions[*].type}")

    def minor():
        return json.loads(machine.kubectl("get", "--raw=/version"))["minor"]

    machine = lab.add("one")
    manifests = f"{yaml.safe_dump_all(map(workload, WORKLOADS))}---{OTHERS}"
    machine.pybernetes("up", "--runtime=fake", bin=install("8cfc2080"))
    before = settled()
    assert len(before) == 9

    assert "The package has changed" in machine.pybernetes("up")
    assert (minor(), settled(), unused()) == ("36", before, "")

    machine.pybernetes("down")
    machine.pybernetes("up", "--kubernetes-version=latest")
    assert (minor(), settled()) == ("37", before)
    until(unused, "Unused")
    assert machine.kubectl("get", "clustertrustbundles", "-o=name").count("apiserver-serving") == 1
    assert (
        json.loads((machine.data_dir / "cluster.json").read_text())["kubernetes_version"] == "1.37"
    )
