"""The first node of a cluster gets the control-plane label, once."""

from pybernetes.machinery.well_known import CONTROL_PLANE_ROLE
from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until

NODES = "/api/v1/nodes"
MERGE = {"Content-Type": "application/merge-patch+json"}


def test_a_pod_that_selects_the_control_plane_runs_on_the_first_node(pyb_factory):
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}}
    pod["spec"] = {
        "nodeSelector": {CONTROL_PLANE_ROLE: ""},
        "containers": [{"name": "main", "image": "web:1"}],
    }
    with pyb_factory(runtime="fake", nodes=2) as cluster, cluster.namespace() as pyb:
        pyb.apply(pod)
        assert pyb.wait("pod", "web", "Ready")["spec"]["nodeName"] == "node-1"
        assert CONTROL_PLANE_ROLE not in pyb.get("node", "node-2")["metadata"]["labels"]


def test_a_removed_label_returns_only_with_a_new_node_object(tmp_path):
    server = ApiServerProcess(tmp_path, "pybernetes", flags=("--control-plane-node=a",))

    def register(name):
        assert server.request("POST", NODES, {"metadata": {"name": name}})[0] == 201

    def has_role():
        labels = server.request("GET", f"{NODES}/a")[1]["metadata"].get("labels", {})
        return CONTROL_PLANE_ROLE in labels

    with server.running():
        register("a")
        until(has_role)
        removal = {"metadata": {"labels": {CONTROL_PLANE_ROLE: None}}}
        assert server.request("PATCH", f"{NODES}/a", removal, headers=MERGE)[0] == 200
    with server.running():
        register("b")
        assert not has_role()
        assert server.request("DELETE", f"{NODES}/a")[0] == 200
        register("a")
        until(has_role)
