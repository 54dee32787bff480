"""The API server under an older version, or other feature gates."""

import grpc
import orjson
import pytest

from pybernetes.machinery.releases import LATEST, OLDEST, upstream_defaults
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support import release_probes
from tests.support.api_session import MERGE, ApiSession
from tests.support.apiserver_process import ADMIN, BOB
from tests.support.typed_client import TypedClient, rpc_error, secure_channel

PODS = "/api/v1/namespaces/default/pods"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
APPLY = "application/apply-patch+yaml"


def pod(name, **spec):
    spec = {"containers": [{"name": "main", "image": "a"}], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def restart(session, *flags):
    session.server.kill("apiserver")
    session.server.flags = flags
    session.server.start_apiserver()


@pytest.fixture(scope="module")
def oldest(start):
    return start(f"--emulated-version=1.{OLDEST}")


def test_each_rule_changes_for_the_last_time_in_the_release_that_its_probe_names(start):
    probes = release_probes.of_rules()
    outcomes = {}
    for minor in range(OLDEST, LATEST + 1):
        session = start(f"--emulated-version=1.{minor}")
        outcomes[minor] = [probe.outcome(session, at + 1) for at, probe in enumerate(probes)]
        session.server.stop_all()
    changed = {
        probe.name: max(
            (minor + 1 for minor, seen in outcomes.items() if seen[at] != outcomes[LATEST][at]),
            default=OLDEST,
        )
        for at, probe in enumerate(probes)
    }
    assert changed == {probe.name: probe.since for probe in probes}


def test_the_oldest_release_keeps_none_of_the_later_fields(oldest):
    outcomes = {
        probe.name: probe.outcome(oldest, number)[2]
        for number, probe in enumerate(release_probes.of_fields(), 1)
    }
    assert len(outcomes) > 60
    assert outcomes == dict.fromkeys(outcomes)


@pytest.mark.quick
def test_an_unknown_field_warns_fails_strict_validation_and_cannot_be_applied(oldest):
    manifest = pod("unknown", hostnameOverride="a")
    warned = oldest.request("POST", f"{PODS}?dryRun=All", manifest)
    assert warned.warnings == ('unknown field "spec.hostnameOverride"',)
    assert "hostnameOverride" not in warned.body["spec"]
    strict = oldest.request("POST", f"{PODS}?fieldValidation=Strict", manifest)
    assert (strict.status, "hostnameOverride" in strict.body["message"]) == (400, True)
    applied = oldest.request(
        "PATCH", f"{PODS}/unknown?fieldManager=a", manifest, content_type=APPLY
    )
    assert ".spec.hostnameOverride: field not declared in schema" in applied.body["message"]


def test_repeated_creates_lose_gated_fields_like_the_first(oldest):
    created = [oldest.post(PODS, pod(f"replica-{number}", hostUsers=False)) for number in range(5)]
    assert [("hostUsers" in it["spec"], "generation" in it["metadata"]) for it in created] == [
        (False, False)
    ] * 5


def test_grpc_agrees_with_rest(oldest):
    server = oldest.server
    with secure_channel(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN]) as channel:
        typed = TypedClient(channel)
        objects = ObjectsStub(channel)
        manifest = pod("typed", hostUsers=False, hostnameOverride="a")
        request = {"metadata": {"name": "typed", "namespace": "default"}, "spec": manifest["spec"]}
        spec = typed("core.v1.Pods/Create", request).spec
        assert (spec.HasField("hostUsers"), spec.HasField("hostnameOverride")) == (False, False)
        assert rpc_error(typed, "networking.v1.ServiceCIDRs/List", {})[0] == "NOT_FOUND"
        ref = pb.ResourceRef(version="v1", resource="pods", namespace="default")
        invalid = pod("invalid", dnsConfig={"searches": ["_a"]})
        with pytest.raises(grpc.RpcError, match=r"spec\.dnsConfig\.searches\[0\]: Invalid value"):
            objects.Create(pb.CreateRequest(ref=ref, object=orjson.dumps(invalid)), timeout=30)


def test_authorization_comes_before_a_missing_api(oldest):
    path = "/apis/resource.k8s.io/v1/deviceclasses"
    bob = ApiSession(oldest.server, BOB)
    assert [each.request("GET", path).status for each in (oldest, bob)] == [404, 403]
    bob.close()


def test_without_ip_address_objects_cluster_ips_avoid_load_balancers_while_they_can(start):
    ranges = ("--service-cidr=10.96.0.0/28", "--load-balancer-cidr=10.96.0.8/29")
    session = start("--emulated-version=1.32", *ranges)
    services = (
        {"metadata": {"name": f"web-{number}"}, "spec": {"ports": [{"port": 80}]}}
        for number in range(7)
    )
    created = [session.post("/api/v1/namespaces/default/services", each) for each in services]
    *outside, last = (int(each["spec"]["clusterIP"].rpartition(".")[2]) for each in created)
    assert (sorted(outside), last >= 8) == ([2, 3, 4, 5, 6, 7], True)


@pytest.mark.invariant
def test_a_stored_object_keeps_a_feature_that_is_switched_off(start):
    session = start("--emulated-version=1.31", "--feature-gates=UserNamespacesSupport=true")
    assert session.post(PODS, pod("before", hostUsers=False))["spec"]["hostUsers"] is False
    restart(session, "--emulated-version=1.31")
    assert "hostUsers" not in session.post(PODS, pod("after", hostUsers=False))["spec"]
    labelled = session.patch(f"{PODS}/before", {"metadata": {"labels": {"a": "b"}}})
    assert labelled["spec"]["hostUsers"] is False


@pytest.mark.invariant
def test_a_deployment_that_predates_strict_gates_gets_replica_sets_with_its_template(start):
    session = start()
    apps = "/apis/apps/v1/namespaces/default"
    container = {"name": "main", "image": "a", "lifecycle": {"stopSignal": "SIGUSR1"}}
    labels = {"app": "web"}
    pod_spec = {"os": {"name": "linux"}, "containers": [container]}
    template = {"metadata": {"labels": labels}, "spec": pod_spec}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    stored = session.post(f"{apps}/deployments", {"metadata": {"name": "web"}, "spec": spec})
    assert "stopSignal" in str(stored["spec"]["template"])

    restart(session, "--feature-gates=" + ",".join(upstream_defaults("")))
    deployment = session.patch(f"{apps}/deployments/web", {"spec": {"replicas": 2}})
    assert deployment["spec"]["template"] == stored["spec"]["template"]
    owner = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "name": "web",
        "uid": stored["metadata"]["uid"],
        "controller": True,
    }
    metadata = {"name": "web-1", "ownerReferences": [owner]}
    owned = session.post(f"{apps}/replicasets", {"metadata": metadata, "spec": spec})
    assert owned["spec"]["template"] == stored["spec"]["template"]

    unowned = session.post(f"{apps}/replicasets", {"metadata": {"name": "own"}, "spec": spec})
    new_pod = session.post(PODS, pod("new", **pod_spec))
    assert "stopSignal" not in str([unowned["spec"], new_pod["spec"]])


@pytest.mark.invariant
def test_an_upgrade_serves_old_allocations_and_tolerates_what_was_valid(start):
    session = start("--emulated-version=1.31")
    rules = {"ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.1/24"}}]}]}
    session.post(POLICIES, {"metadata": {"name": "loose"}, "spec": rules})
    restart(session)
    addresses = session.get("/apis/networking.k8s.io/v1/ipaddresses")["items"]
    assert [each["metadata"]["name"] for each in addresses] == ["10.96.0.1"]
    changed = {"spec": {"podSelector": {"matchLabels": {"a": "b"}}}}
    assert session.patch(f"{POLICIES}/loose", changed)["spec"]["ingress"] == rules["ingress"]
    worse = {"spec": {"ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.2/24"}}]}]}}
    assert session.request("PATCH", f"{POLICIES}/loose", worse, content_type=MERGE).status == 422
