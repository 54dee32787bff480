"""Node ports: the same results as kube-apiserver, and the repair of what was stored earlier."""

import itertools
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import orjson
import pytest

from pybernetes.rpc.etcd import rpc_pb2 as etcd
from pybernetes.rpc.etcd.rpc_pb2_grpc import KVStub
from tests.support.apiserver_process import ApiServerProcess, running_apiserver
from tests.support.kube_apiserver import Reference, recent_program
from tests.support.waiting import until

DEFAULT = "/api/v1/namespaces/default"
SERVICES = f"{DEFAULT}/services"
ADMISSION = "/apis/admissionregistration.k8s.io/v1"
MERGE = {"Content-Type": "application/merge-patch+json"}
MANUAL = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}
HISTORIES = 80
REQUESTED = (30001, 30002, 30003, 30004, 8099)
"""The servers choose higher ports."""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path, "pybernetes") as process:
        yield process


def service(name: str, node_port: int = 0, **spec: Any) -> dict[str, Any]:
    ports = [{"port": 80, "nodePort": node_port}]
    return {"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": ports, **spec}}


def refusal(server: ApiServerProcess, node_port: int, **spec: Any) -> str:
    reply = server.request("POST", f"{SERVICES}?dryRun=All", service("new", node_port, **spec))[1]
    return reply.get("message", "").rpartition("provided port is ")[2][:17]


@pytest.mark.core
def test_a_load_balancer_without_allocation_owns_its_node_ports(server: ApiServerProcess) -> None:
    server.request("POST", SERVICES, service("a", 30011, **MANUAL))
    server.request("POST", SERVICES, service("b", 30012, type="LoadBalancer"))
    assert server.request("PATCH", f"{SERVICES}/b", {"spec": MANUAL}, headers=MERGE)[0] == 200
    assert [refusal(server, port, **MANUAL) for port in (30011, 30012, 30013)] == [
        "already allocated",
        "already allocated",
        "",
    ]
    outside = server.request("POST", SERVICES, service("c", 8099, **MANUAL))[1]
    assert "not in the valid range" in outside["message"]


def test_allocation_comes_first_and_a_dry_run_gets_placeholders(server: ApiServerProcess) -> None:
    server.request("POST", SERVICES, service("a", 30011))
    for again in (service("a", 30011), service("b", 30011, sessionAffinity="Other")):
        causes = server.request("POST", SERVICES, again)[1]["details"]["causes"]
        assert [each["field"] for each in causes] == ["spec.ports[0].nodePort"]
    spec = server.request("POST", f"{SERVICES}?dryRun=All", service("b"))[1]["spec"]
    assert (spec["clusterIP"][-2:], spec["ports"][0]["nodePort"]) == (".0", 32769)


@pytest.mark.invariant
def test_node_ports_that_were_stored_without_a_claim_are_repaired(server: ApiServerProcess) -> None:
    server.request("POST", SERVICES, service("owner", 30021))
    stored = {"alone": 30022, "sharing": 30021, "outside": 8099}
    with grpc.insecure_channel(f"127.0.0.1:{server.store_port}") as channel:
        for name, port in stored.items():
            tree = server.request("POST", SERVICES, service(name, **MANUAL))[1]
            del tree["metadata"]["resourceVersion"]
            tree["spec"]["ports"][0]["nodePort"] = port
            key = f"/registry/services/default/{name}".encode()
            KVStub(channel).Put(etcd.PutRequest(key=key, value=orjson.dumps(tree)), timeout=30)
    before = server.request("GET", SERVICES)[1]["items"]
    server.stop("apiserver")
    server.start_apiserver()

    assert server.request("GET", SERVICES)[1]["items"] == before
    assert refusal(server, 30022) == "already allocated"
    events = server.request("GET", f"{DEFAULT}/events")[1]["items"]
    assert {each["involvedObject"]["name"]: each["reason"] for each in events} == {
        "outside": "PortOutOfRange",
        "sharing": "PortAlreadyAllocated",
    }
    for name in stored:
        patch = {"spec": {"allocateLoadBalancerNodePorts": True}}
        assert server.request("PATCH", f"{SERVICES}/{name}", patch, headers=MERGE)[0] == 200
        assert server.request("DELETE", f"{SERVICES}/{name}")[0] == 200
    until(lambda: [refusal(server, 30021), refusal(server, 30022)], ["already allocated", ""])


def test_validating_admission_sees_the_allocated_values(server: ApiServerProcess) -> None:
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"]}
    shown = "object.spec.clusterIP + ' ' + string(object.spec.ports[0].nodePort)"
    policy = {
        "matchConstraints": {"resourceRules": [{**rule, "resources": ["services"]}]},
        "validations": [{"expression": "false", "messageExpression": shown}],
    }
    binding = {"policyName": "show", "validationActions": ["Warn"]}
    for plural, spec in (("policies", policy), ("policybindings", binding)):
        body = {"metadata": {"name": "show"}, "spec": spec}
        assert server.request("POST", f"{ADMISSION}/validatingadmission{plural}", body)[0] == 201
    server.request("POST", SERVICES, service("b", type="ExternalName", externalName="b.test"))
    for method, path, name in (("POST", SERVICES, "a"), ("PUT", f"{SERVICES}/b", "b")):
        response, raw = server.exchange(method, path, service(name))
        spec = orjson.loads(raw)["spec"]
        assert f"{spec['clusterIP']} {spec['ports'][0]['nodePort']}" in response.headers["Warning"]


def test_deleting_a_service_deletes_its_endpoints(server: ApiServerProcess) -> None:
    server.request("POST", SERVICES, service("a"))
    assert server.request("POST", f"{DEFAULT}/endpoints", {"metadata": {"name": "a"}})[0] == 201
    server.request("DELETE", f"{SERVICES}/a")
    assert server.request("GET", f"{DEFAULT}/endpoints/a")[0] == 404


def changes(rng: random.Random, stored: dict[str, Any]) -> dict[str, Any]:
    """Return some fields of a spec. None omits one."""
    held = [port["nodePort"] for port in stored.get("ports", ()) if "nodePort" in port]
    numbers = rng.sample([*REQUESTED, *[0] * 8], 3)
    if held and rng.random() < 0.3:
        numbers[rng.randrange(3)] = rng.choice(held)
    kinds = rng.sample([(53, "TCP"), (53, "UDP"), (54, "TCP"), (55, "UDP")], rng.randint(1, 3))
    ports = [
        {"name": name, "port": port, "protocol": protocol, "nodePort": number}
        for name, (port, protocol), number in zip(
            rng.sample("abc", 3), kinds, numbers, strict=False
        )
    ]
    choices: dict[str, list[Any]] = {
        "type": ["ClusterIP", "NodePort", "LoadBalancer", "LoadBalancer", "ExternalName"],
        "ports": [ports],
        "allocateLoadBalancerNodePorts": [True, False, None],
        "externalTrafficPolicy": ["Local", "Local", "Cluster", None],
        "healthCheckNodePort": [*REQUESTED[2:], None],
    }
    keys = rng.sample(sorted(choices), rng.randint(1, 2))
    return {
        key: rng.choice(choices[key]) for key in (*keys, *(() if stored else ("type", "ports")))
    }


def is_invalid(spec: dict[str, Any], stored: dict[str, Any], change: dict[str, Any]) -> bool:
    """Return whether validation may refuse a write: kube-apiserver reports allocation errors first.

    Also for an ExternalName Service's node ports, which kube-apiserver claims only in its repair.
    """
    is_balancer = spec["type"] == "LoadBalancer"
    has_health_port = is_balancer and spec.get("externalTrafficPolicy") == "Local"
    requested = [(x["protocol"], x["nodePort"]) for x in spec["ports"] if x.get("nodePort")]
    if change.get("healthCheckNodePort") and (
        not has_health_port or "healthCheckNodePort" in stored
    ):
        return True
    if change.get("allocateLoadBalancerNodePorts") is not None and not is_balancer:
        return True
    if spec["type"] == "ExternalName" and "ports" in change and requested:
        return True
    return len(set(requested)) < len(requested)


def node_ports(spec: dict[str, Any]) -> list[int | None]:
    return [spec.get("healthCheckNodePort"), *(x.get("nodePort") for x in spec.get("ports", ()))]


def history(server: ApiServerProcess, seed: int) -> Iterator[Any]:
    """Write two Services several times; yield each change with its result.

    An update names its resourceVersion. Without one, kube-apiserver may allocate for an outdated
    Service from its cache, try again, and then refuse the port that it has just allocated.
    """
    rng = random.Random(seed)
    stored = {"a": {}, "b": {}}
    chosen = {}
    versions = {}
    labels = itertools.count()

    def masked(port: int | None) -> Any:
        return chosen.setdefault(port, next(labels)) if port and port not in REQUESTED else port

    for name in rng.choices("aab", k=10):
        change = changes(rng, stored[name])
        spec = {**stored[name], "externalName": "a.test", **change}
        if is_invalid(spec, stored[name], change):
            continue
        method, url = ("PUT", f"{SERVICES}/{name}") if stored[name] else ("POST", SERVICES)
        metadata = {"name": name, "resourceVersion": versions.get(name)}
        status, reply = server.request(method, url, {"metadata": metadata, "spec": spec})
        if status < 300:
            versions[name] = reply["metadata"]["resourceVersion"]
            spec = stored[name] = reply["spec"]
            yield name, [*change], status, sorted(spec), [*map(masked, node_ports(spec))]
            for released in chosen.keys() - {*node_ports(stored["a"]), *node_ports(stored["b"])}:
                del chosen[released]  # either server may happen to choose it again
        else:
            words = reply["message"].split()
            yield name, [*change], status, [w for w in words if not w.strip(":,]").isdigit()]
    for name in stored:
        server.request("DELETE", f"{SERVICES}/{name}")


@pytest.mark.needs("kube-apiserver", "etcd")
def test_random_writes_have_the_results_of_kube_apiserver(
    server: ApiServerProcess, tmp_path: Path
) -> None:
    (tmp_path / "theirs").mkdir()
    theirs = Reference(tmp_path / "theirs", "etcd")
    theirs.path = recent_program()  # older versions have other messages
    with theirs.running():
        for seed in range(HISTORIES):
            assert list(history(server, seed)) == list(history(theirs, seed)), seed
