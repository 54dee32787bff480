"""Which objects and logs a diagnosis reads, and the limits on them."""

from collections.abc import Iterator

import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.connection import open_connection
from pybernetes.diagnosis import evidence
from pybernetes.diagnosis.core.findings import ERROR, Finding, LogRequest, Ref
from pybernetes.diagnosis.evidence import Gap
from pybernetes.diagnosis.reading import GETS_MAX, Reader
from pybernetes.pytest import Cluster, Clusters
from tests.support.local_cluster import load_images

NODES = [f"spare-{number:03}" for number in range(2 * GETS_MAX)]
RBAC = "rbac.authorization.k8s.io"


def pod(name: str, node: str = "", script: str = "true") -> dict:
    container = {"name": "main", "image": "shell:1", "command": ["sh", "-c", script]}
    spec = {"nodeName": node, "schedulerName": "none", "restartPolicy": "Never"}
    spec |= {"containers": [container], "automountServiceAccountToken": False}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def list_of(*items: dict) -> dict:
    return {"apiVersion": "v1", "kind": "List", "items": list(items)}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    clusters = Clusters(tmp_path_factory.mktemp("reading"))
    try:
        cluster = load_images(clusters(controllers=()))
        nodes = [{"apiVersion": "v1", "kind": "Node", "metadata": {"name": item}} for item in NODES]
        cluster.namespace().apply(list_of(*nodes, pod("elsewhere", NODES[-2])))
        yield cluster
    finally:
        clusters.close()


def names(reader: Reader, kind: type) -> list[str]:
    return sorted(each.metadata.name for each in reader.snapshot.list(kind))


@pytest.mark.quick
async def test_an_object_is_read_with_its_namespace_and_related_nodes(cluster):
    pyb = cluster.namespace()
    pyb.apply(pod("web", NODES[-1]))
    ref = Ref.to(Pod.resource, pyb.namespace, "web")
    async with open_connection(cluster.kubeconfig) as connection:
        await (reader := Reader(connection.client)).read_around(ref)
        assert (names(reader, Pod), names(reader, Node)) == (["web"], [NODES[-1]])

        pyb.apply(pod("pending"))
        await (reader := Reader(connection.client)).read_around(ref)
        assert len(names(reader, Node)) == GETS_MAX + 2
        assert not reader.snapshot.has_read(Node)

        await (reader := Reader(connection.client)).read_around(
            Ref.to(Node.resource, "", NODES[-2])
        )
        assert names(reader, Pod) == ["elsewhere"]


async def test_a_user_with_list_on_namespaces_reads_each_permitted_namespace(cluster):
    def grant(scope: str, name: str, resource: str) -> list[dict]:
        head = {"apiVersion": f"{RBAC}/v1", "metadata": {"name": name}}
        rules = [{"apiGroups": [""], "resources": [resource], "verbs": ["list"]}]
        binding = {
            "roleRef": {"apiGroup": RBAC, "kind": f"{scope}Role", "name": name},
            "subjects": [{"apiGroup": RBAC, "kind": "User", "name": "eve"}],
        }
        return [
            head | {"kind": f"{scope}Role", "rules": rules},
            head | {"kind": f"{scope}RoleBinding", **binding},
        ]

    first = cluster.namespace("a")
    second = cluster.namespace("b")
    first.apply(
        list_of(*grant("Cluster", "eve", "namespaces"), *grant("", "eve", "pods"), pod("one"))
    )
    second.apply(list_of(*grant("", "eve", "pods"), pod("two")))
    async with open_connection(cluster.kubeconfig) as connection:
        await (reader := Reader(connection.client.with_options(user="eve"))).read_cluster("default")
    assert names(reader, Pod) == ["one", "two"]
    allowed = f"only read in namespace {first.namespace}, {second.namespace}"
    assert {Gap("pods", allowed), Gap("services", "forbidden")} < set(reader.gaps())


async def test_logs_are_bounded_in_number_and_length(cluster):
    pyb = cluster.namespace()
    pyb.apply(
        pod(
            "noisy",
            "node-1",
            r"seq 100; yes same | head -3; printf '\033[31m\377\033[2J\n'; printf '%010000d\n' 0",
        )
    )
    pyb.wait(Pod, "noisy", lambda with_logs: with_logs.status.phase == "Succeeded")
    pods = ["noisy", *["absent"] * evidence.LOGS_MAX]
    requests = [
        LogRequest(pyb.namespace, item, f"c{index}", False) for index, item in enumerate(pods)
    ]
    requests[0] = requests[0]._replace(container="main")
    chain = (Ref.to(Pod.resource, pyb.namespace, "noisy"),)
    findings = [Finding(ERROR, "Test", "", chain, wants_log=each) for each in requests]
    async with open_connection(cluster.kubeconfig) as connection:
        with_logs, gaps = await evidence.with_logs(connection.rest, findings)
    assert with_logs[0].log == (
        *map(str, range(96, 101)),
        "same [3 times]",
        "\ufffd",
        "0" * 500 + "...",
    )
    assert [each.reason for each in gaps] == [
        "only the first 20 logs are read",
        'pods "absent" not found',
    ]
