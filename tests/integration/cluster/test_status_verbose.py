"""The read-only APIs of the controller and the proxy, and `pybernetes status --verbose`."""

import json
import re
from pathlib import Path

import grpc
import pytest

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.rbac_v1 import ClusterRole, ClusterRoleBinding
from pybernetes.client.connect import connect
from pybernetes.cluster import control
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.operations.faults import service_faults
from pybernetes.rpc.controllers.v1_pb2 import ListControllersRequest
from pybernetes.rpc.controllers.v1_pb2_grpc import ControllersStub
from pybernetes.rpc.routes.v1_pb2 import ListRoutesRequest
from pybernetes.rpc.routes.v1_pb2_grpc import RoutesStub
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run
from tests.support.rootless_user import rootless_user

pytestmark = pytest.mark.timeout(240)

on_h2 = pytest.mark.parametrize("transport_cluster", ["h2"], indirect=True)


@on_h2
async def test_status_shows_a_failing_controller_and_an_unresponsive_service(
    transport_cluster: LocalCluster,
) -> None:
    spec = transport_cluster.spec
    status = ("status", f"--data-dir={transport_cluster.data_dir}")
    labels = {"app": "refused"}
    pod = {"priorityClassName": "missing", "containers": [{"name": "main", "image": "none"}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    replica_set_spec = {"selector": {"matchLabels": labels}, "template": template}
    async with connect(spec.kubeconfig) as client:
        await client.create(
            ReplicaSet, {"metadata": {"name": "refused"}, "spec": replica_set_spec}, "default"
        )
        found = {"failing": 0}
        while not found["failing"]:
            report = json.loads(run(PYBERNETES, *status, "--verbose", "--json"))
            (found,) = (x for x in report["controller"]["controllers"] if x["name"] == "replicaset")
        assert report["controller"]["is_leader"]
        assert found["last_error"]["key"] == "default/refused"
        assert "no PriorityClass with name missing" in found["last_error"]["message"]
        assert "default/kubernetes" in [each["service"] for each in report["proxy"]["routes"]]
        await client.delete(ReplicaSet, "refused", "default")
    text = run(PYBERNETES, *status, "--verbose")
    assert re.search(r"^default/kubernetes +[\d.]+:443/TCP +1/1 +0$", text, re.M)
    service_faults.pause(spec, "proxy")
    try:
        text = failing(*status, "--verbose")
    finally:
        service_faults.resume(spec, "proxy")
        next(each for each in control.statuses(spec, 90) if not control.unready(spec, each))
    assert "\nThe proxy does not respond: " in text
    assert re.search(r"^replicaset( +\d+){3} +\S+Z default/refused: .*PriorityClass", text, re.M)


@pytest.mark.parametrize(
    ("service", "stub", "message", "missing", "rule"),
    [
        ("controller", ControllersStub, ListControllersRequest(), "*.*", (["*"], ["*"])),
        (
            "proxy",
            RoutesStub,
            ListRoutesRequest(),
            "services",
            (["", "discovery.k8s.io"], ["services", "endpointslices", "pods"]),
        ),
    ],
    ids=["controller", "proxy"],
)
async def test_callers_need_rbac_list_permission_on_the_exposed_resources(
    transport_cluster: LocalCluster, tmp_path: Path, service, stub, message, missing, rule
) -> None:
    spec = transport_cluster.spec
    user = f"reader-of-{service}"
    files = issue(make_ca(spec.pki), user, (), (), tmp_path)
    async with (
        connect(spec.kubeconfig) as admin,
        dial(f"127.0.0.1:{spec.ports[service]}", files) as channel,
    ):
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await stub(channel).List(message, timeout=60)
        assert (refused.value.code(), refused.value.details()) == (
            grpc.StatusCode.PERMISSION_DENIED,
            f'User "{user}" cannot list resource "{missing}" in the whole cluster',
        )
        rules = [{"apiGroups": rule[0], "resources": rule[1], "verbs": ["list"]}]
        rbac = {"apiGroup": "rbac.authorization.k8s.io", "name": user}
        metadata = {"name": user}
        binding = {
            "roleRef": {**rbac, "kind": "ClusterRole"},
            "subjects": [{**rbac, "kind": "User"}],
        }
        await admin.create(ClusterRole, {"metadata": metadata, "rules": rules})
        await admin.create(ClusterRoleBinding, {"metadata": metadata, **binding})
        assert (await stub(channel).List(message, timeout=60)).ByteSize() > 0


@pytest.mark.needs("root")
def test_root_sees_the_status_of_another_users_cluster() -> None:
    with rootless_user() as user:
        user.up("--runtime=fake", "--nodes=1")
        status = json.loads(run(PYBERNETES, "status", "--json", f"--data-dir={user.spec.data_dir}"))
    assert status["supervisor"]["state"] == "running"
    assert status["nodes_ready"] == ["node-1"]
