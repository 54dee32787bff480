"""API Priority and Fairness: a flooding user gets 429 while node heartbeats succeed."""

import asyncio
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client import ObjectsClient
from pybernetes.cluster.pki import issuer
from pybernetes.component.rpc.channel import dial
from tests.support.apiserver_process import ApiServerProcess
from tests.support.scrapes import Scrape
from tests.support.waiting import until

NODE = "system:node:node-1"
FLOODER = "flooder"
GROUP = "flowcontrol.apiserver.k8s.io"
MAPS = "/api/v1/namespaces/default/configmaps"
SCHEMA_HEADER = "X-Kubernetes-PF-FlowSchema-UID"
RESTRICTIVE_CONFIG = [
    {
        "apiVersion": f"{GROUP}/v1",
        "kind": "PriorityLevelConfiguration",
        "metadata": {"name": "tight"},
        "spec": {
            "type": "Limited",
            "limited": {
                "nominalConcurrencyShares": 1,
                "borrowingLimitPercent": 0,
                "limitResponse": {"type": "Reject"},
            },
        },
    },
    {
        "apiVersion": f"{GROUP}/v1",
        "kind": "FlowSchema",
        "metadata": {"name": "tight"},
        "spec": {
            "priorityLevelConfiguration": {"name": "tight"},
            "matchingPrecedence": 50,
            "rules": [
                {
                    "subjects": [{"kind": "User", "user": {"name": FLOODER}}],
                    "resourceRules": [
                        {
                            "verbs": ["*"],
                            "apiGroups": ["*"],
                            "resources": ["*"],
                            "namespaces": ["*"],
                            "clusterScope": True,
                        }
                    ],
                }
            ],
        },
    },
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    process = ApiServerProcess(tmp_path_factory.mktemp("flow"), "pybernetes")
    process.flags = ("--enable-priority-and-fairness",)
    ca = issuer.make_ca(process.pki)
    process.certificates[FLOODER] = issuer.issue(ca, FLOODER, [], [], process.pki)
    with process.running():
        yield process


def test_default_flow_schemas_are_created_and_restored(server: ApiServerProcess) -> None:
    def schemas() -> dict[str, list[str]]:
        lines = server.kubectl("get", "flowschemas", "--no-headers").splitlines()
        return {fields[0]: fields[1:] for fields in map(str.split, lines)}

    # The FlowSchemas are created after the server starts serving.
    until(lambda: len(schemas()) >= 11 and all(each[-1] == "False" for each in schemas().values()))
    assert schemas()["system-node-high"][:3] == ["node-high", "400", "ByUser"]
    server.kubectl("delete", "flowschema", "catch-all")
    until(lambda: "catch-all" in schemas())


@pytest.fixture(scope="module")
def tight_uid(server: ApiServerProcess) -> str:
    """Restrict the flooder; return the FlowSchema's UID once the server applies it."""
    server.kubectl(
        "apply", "-f", "-", stdin={"kind": "List", "apiVersion": "v1", "items": RESTRICTIVE_CONFIG}
    )
    binding = ("clusterrolebinding", FLOODER, "--clusterrole=edit", f"--user={FLOODER}")
    server.kubectl("create", *binding)
    uid = server.kubectl("get", "flowschema", "tight", "-o", "jsonpath={.metadata.uid}")
    until(lambda: server.exchange("GET", MAPS, user=FLOODER)[0].getheader(SCHEMA_HEADER), uid)
    return uid


def test_request_flood_does_not_block_node_heartbeats(
    server: ApiServerProcess, tight_uid: str
) -> None:
    def wave(number: int) -> Counter[int]:
        connection = server.connect(FLOODER)
        counts: Counter[int] = Counter()
        for each in range(20):
            body = f'{{"metadata": {{"name": "flood-{number}-{each}"}}}}'
            connection.request("POST", MAPS, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            response.read()
            assert (response.getheader("Retry-After") == "1") is (response.status == 429)
            assert response.getheader(SCHEMA_HEADER) == tight_uid
            counts[response.status] += 1
        connection.close()
        return counts

    leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
    status, lease = server.request("POST", leases, {"metadata": {"name": "node-1"}}, user=NODE)
    assert status == 201
    statuses: Counter[int] = Counter()
    deadline = time.monotonic() + 30
    with ThreadPoolExecutor(8) as threads:
        round_ = 0
        while not (statuses[201] and statuses[429]):
            assert time.monotonic() < deadline, statuses
            waves = [threads.submit(wave, round_ * 8 + each) for each in range(8)]
            while not all(each.done() for each in waves):
                lease["spec"] = {"holderIdentity": "node-1"}
                status, lease = server.request("PUT", f"{leases}/node-1", lease, user=NODE)
                assert status == 200
            statuses = sum((each.result() for each in waves), statuses)
            round_ += 1
    metrics = server.request("GET", "/metrics")[1]
    assert (
        'apiserver_flowcontrol_rejected_requests_total{flow_schema="tight",priority_level="tight",'
        'reason="concurrency-limit"}'
    ) in metrics
    terminated = Scrape(metrics).sum("apiserver_request_terminations_total", resource="configmaps")
    assert terminated == statuses[429]


@pytest.mark.usefixtures("tight_uid")
async def test_the_python_client_retries_rejected_calls(server: ApiServerProcess) -> None:
    def rejected() -> float:
        lines = server.request("GET", "/metrics")[1].splitlines()
        metric = 'apiserver_flowcontrol_rejected_requests_total{flow_schema="tight"'
        return sum(float(line.split()[-1]) for line in lines if line.startswith(metric))

    before = rejected()
    created = []
    async with dial(f"127.0.0.1:{server.port}", server.certificates[FLOODER]) as channel:
        client = ObjectsClient(channel, field_manager="test", timeout_s=50)
        tree = {"metadata": {"namespace": "default", "generateName": "retried-"}}
        while rejected() == before:
            created += await asyncio.gather(*(client.create(ConfigMap, tree) for _ in range(20)))
    assert len({each.metadata.name for each in created}) == len(created) >= 20
