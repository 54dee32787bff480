"""We read a scheduler extender's replies as kube-scheduler does."""

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.settings.configuration import settings_of
from pybernetes.services.scheduler.extenders import ExtenderError, Extenders
from tests.support.apiserver_process import running_apiserver
from tests.support.generated_replies import Peer, edited, edits
from tests.support.kube_scheduler import program, running_kube_scheduler

pytestmark = pytest.mark.needs("kube-scheduler")

KIND = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
PODS = "/api/v1/namespaces/default/pods"
REPLIES = {
    "filter": {
        "NodeNames": ["tainted", "plain"],
        "Nodes": {"items": [{"metadata": {"name": "plain"}}]},
        "FailedNodes": {"gone": "why"},
        "Error": "",
    },
    "prioritize": [{"Host": "tainted", "Score": 10}],
}
"""Only the extender's score makes `tainted` the better node."""
TOTALS = {"tainted": 0, "plain": 300}


def add_nodes(api):
    cluster = Cluster()
    room = {"cpu": "1000", "memory": "1000Gi", "pods": "1000"}
    for name in TOTALS:
        manifest = {"metadata": {"name": name}, "status": {"allocatable": room}}
        node = api.request("POST", "/api/v1/nodes", manifest)[1]
        node["spec"]["taints"] = [{"key": "a", "effect": "PreferNoSchedule"}] * (name == "tainted")
        cluster.set_node(
            msgspec.convert(api.request("PUT", f"/api/v1/nodes/{name}", node)[1], Node)
        )
    return list(cluster.snapshot())


async def our_choice(extenders, pod, nodes):
    try:
        totals = (await extenders.evaluate(msgspec.convert(pod, Pod), nodes, TOTALS)).totals
    except ExtenderError:
        return "error"
    return max(totals, key=totals.get, default="")


async def test_filter_and_prioritize_replies(tmp_path):
    cases = [each for each in edits(REPLIES, 0) if all(path for path, _ in each)]
    differences = {}
    chosen = set()
    with Peer(None) as peer, running_apiserver(tmp_path, "pybernetes") as api:
        for verb in REPLIES:
            peer.routes[f"/{verb}"] = lambda body, verb=verb: edited(
                REPLIES, cases[int(body["Pod"]["metadata"]["name"])]
            ).get(verb)
        extender = {"urlPrefix": f"http://127.0.0.1:{peer.port}", "nodeCacheCapable": True}
        extender |= {"weight": 100, **{f"{verb}Verb": verb for verb in REPLIES}}
        nodes = add_nodes(api)
        extenders = Extenders(settings_of({**KIND, "extenders": [extender]})[0].extenders)
        with running_kube_scheduler(api, program(), extenders=[extender]) as kube_scheduler:
            for number, changes in enumerate(cases):
                spec = {"containers": [{"name": "a", "image": "a"}]}
                pod = api.request("POST", PODS, {"metadata": {"name": str(number)}, "spec": spec})[
                    1
                ]
                decision = kube_scheduler.decision(f"default/{number}")
                api.request("DELETE", f"{PODS}/{number}?gracePeriodSeconds=0")
                chosen.add(real := "error" if decision.has_failed else decision.node)
                if (ours := await our_choice(extenders, pod, nodes)) != real:
                    differences[changes] = ours, real
        await extenders.close()
    assert differences == {}
    assert chosen == {"tainted", "plain", "", "error"}
