"""Who may write ClusterTrustBundles and PodCertificateRequests, over REST and gRPC."""

from datetime import UTC, datetime, timedelta
from functools import partial

import pytest

from pybernetes.schema import scheme
from tests.support.api_session import APPLY, MERGE, ApiSession
from tests.support.apiserver_process import BOB
from tests.support.kube_messages import message_of
from tests.support.signer_objects import certificate, issued, stub_request
from tests.support.typed_client import TypedClient, rpc_error, secure_channel
from tests.support.waiting import until

pytestmark = pytest.mark.core

GROUP = "certificates.k8s.io"
NODE = "system:node:node-1"
BUNDLES = f"/apis/{GROUP}/v1/clustertrustbundles"
REQUESTS = f"/apis/{GROUP}/v1/namespaces/default/podcertificaterequests"
PODS = "/api/v1/namespaces/default/pods"
RBAC = "/apis/rbac.authorization.k8s.io/v1"


@pytest.fixture(scope="module")
def api(start):
    api = start("--emulated-version=1.37")
    grant(api, BOB, "*", "clustertrustbundles", "podcertificaterequests/status")
    api.post("/api/v1/nodes", {"metadata": {"name": "node-1"}})
    api.post("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "web"}})
    return api


def grant(api, user, verb, *resources, name=None):
    rule = {"apiGroups": [GROUP], "verbs": [verb], "resources": resources}
    rule["resourceNames"] = name and [name]
    role = api.post(f"{RBAC}/clusterroles", {"metadata": {"generateName": "r"}, "rules": [rule]})
    metadata = {"name": role["metadata"]["name"]}
    binding = {"metadata": metadata, "roleRef": {"kind": "ClusterRole", **metadata}}
    api.post(
        f"{RBAC}/clusterrolebindings", binding | {"subjects": [{"kind": "User", "name": user}]}
    )


def refusal(api, user, method, path, body):
    """Return the status code and the message of a write that must fail over REST and gRPC alike."""
    code, status = api.server.request(method, path, body, user=user)
    kind = "ClusterTrustBundle" if path == BUNDLES else "PodCertificateRequest"
    message = message_of(scheme.load().kind(GROUP, "v1", kind), body)
    rpc = f"certificates.v1.{kind}s/{'Create' if method == 'POST' else 'UpdateStatus'}"
    with secure_channel(f"127.0.0.1:{api.server.port}", api.server.certificates[user]) as channel:
        assert rpc_error(TypedClient(channel), rpc, message)[1] == status["message"]
    return code, status["message"]


def request_for(api, name, node="node-1", **spec):
    """Create a pod that mounts a certificate, and return its node's request."""
    source = {"podCertificate": {"signerName": "a.b/c", "keyType": "ECDSAP256", "keyPath": "key"}}
    pod = {
        "nodeName": node,
        "serviceAccountName": "web",
        "containers": [{"name": "c", "image": "i"}],
    }
    pod["volumes"] = [{"name": "v", "projected": {"sources": [source]}}]
    identity = {"signerName": "a.b/c", "stubPKCS10Request": stub_request()}
    for kind, obj in (
        ("pod", api.post(PODS, {"metadata": {"name": name}, "spec": pod})),
        ("node", api.get("/api/v1/nodes/node-1")),
        ("serviceAccount", api.get("/api/v1/namespaces/default/serviceaccounts/web")),
    ):
        identity |= {f"{kind}Name": obj["metadata"]["name"], f"{kind}UID": obj["metadata"]["uid"]}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": identity | spec}


def write(api, user, method, path, body):
    headers = {"Content-Type": MERGE} if method == "PATCH" else {}
    return api.server.request(method, path, body, user=user, headers=headers)[0]


def test_bundle_of_a_signer_needs_attest(api):
    bob = partial(write, api, BOB)
    spec = {"trustBundle": certificate()}
    assert bob("POST", BUNDLES, {"metadata": {"name": "unsigned"}, "spec": spec}) == 201
    bundle = {"metadata": {"name": "a.b:c:one"}, "spec": spec | {"signerName": "a.b/c"}}
    grant(api, BOB, "attest", "signers", name="a.b/other")
    code, message = refusal(api, BOB, "POST", BUNDLES, bundle)
    assert (code, message.split(": ")[1]) == (
        403,
        'user not permitted to attest for signerName "a.b/c"',
    )
    typed = bundle | {"apiVersion": f"{GROUP}/v1", "kind": "ClusterTrustBundle"}
    apply = "PATCH", f"{BUNDLES}/a.b:c:one?fieldManager=bob", typed
    assert api.server.request(*apply, user=BOB, headers={"Content-Type": APPLY})[0] == 403
    api.post(BUNDLES, bundle)
    patch = partial(bob, "PATCH", f"{BUNDLES}/a.b:c:one")
    assert patch({"metadata": {"finalizers": ["a.b/c"]}}) == 200
    assert patch({"metadata": {"labels": {"live": "true"}}}) == 403
    grant(api, BOB, "attest", "signers", name="a.b/*")
    assert patch({"spec": {"trustBundle": certificate()}}) == 200


def test_status_needs_sign_and_a_certificate_that_starts_now(api):
    stored = api.post(REQUESTS, request_for(api, "signed"))
    path = f"{REQUESTS}/signed/status"
    now = datetime.now(UTC).replace(microsecond=0)
    code, message = refusal(api, BOB, "PUT", path, stored | {"status": issued(now)})
    assert code == 422
    assert message.endswith('Forbidden: User "bob" is not permitted to "sign" for signer "a.b/c"')
    grant(api, BOB, "sign", "signers", name="a.b/c")
    stale = stored | {"status": issued(now - timedelta(minutes=5))}
    assert "must be set to within 5 minutes" in refusal(api, BOB, "PUT", path, stale)[1]
    assert [write(api, BOB, "PATCH", path, {"status": issued(now)}) for _ in "ab"] == [200, 422]


@pytest.mark.parametrize(
    ("name", "changes", "code", "expected"),
    [
        ("a", {"nodeName": "node-2"}, 403, 'which is not the requesting node "node-1"'),
        ("b", {"node": "node-2"}, 403, 'pod "default/b" is not running on node "node-1"'),
        ("c", {"serviceAccountName": "default"}, 403, 'that differs from running pod ("web")'),
        ("d", {"signerName": "a.b/d"}, 403, "does not mount a podCertificate projected volume"),
        ("e", {"podName": "gone"}, 500, 'PodCertificateRequest: pod "gone" not found'),
        ("f", {"podUID": "1"}, 500, 'contains pod UID ("1") which differs'),
        ("g", {"nodeUID": "1"}, 500, 'names node UID "1", inconsistent'),
        ("h", {"serviceAccountUID": "1"}, 500, 'names service account UID "1", which differs'),
    ],
)
def test_node_may_request_only_for_its_own_pods(api, name, changes, code, expected):
    status, message = refusal(api, NODE, "POST", REQUESTS, request_for(api, name, **changes))
    assert (status, expected in message) == (code, True), message


def test_node_may_be_granted_a_signer_that_its_pod_does_not_mount(api):
    grant(api, NODE, "request-serviceaccounts-podcertificate-signer", "a.b:extra", name="web")
    request = request_for(api, "extra", signerName="a.b/extra")
    assert write(api, NODE, "POST", REQUESTS, request) == 201


def test_node_reads_only_its_own_requests_also_after_a_restart(api):
    assert write(api, NODE, "POST", REQUESTS, request_for(api, "own")) == 201
    api.post(REQUESTS, request_for(api, "foreign", nodeName="node-2"))
    paths = ("/own", "?fieldSelector=spec.nodeName=node-1", "/foreign", "")
    for _ in range(2):
        codes = [write(api, NODE, "GET", REQUESTS + path, None) for path in paths]
        assert codes == [200, 200, 403, 403]
        api.close()
        api.server.kill("apiserver")
        api.server.start_apiserver()


def test_service_accounts_may_read_bundles_once_the_cluster_is_raised(start):
    server = start().server
    account = ApiSession(server, headers={"Impersonate-User": "system:serviceaccount:a:b"})
    scheduler = {"Impersonate-User": "system:kube-scheduler"}
    assert server.request("GET", BUNDLES)[0] == 404
    assert "trust" not in str(server.request("GET", f"{RBAC}/clusterroles")[1])
    server.kill("apiserver")
    server.flags = ("--emulated-version=1.37",)
    server.start_apiserver()
    assert account.get(BUNDLES)["items"] == []
    account.close()
    rules = "/apis/resource.k8s.io/v1/devicetaintrules"
    until(lambda: server.request("GET", rules, headers=scheduler)[0], 200)


def test_resize_of_an_init_container_needs_a_node_that_declares_it(api):
    def resources(cpu):
        return [{"name": "i", "image": "i", "resources": {"requests": {"cpu": cpu}}}]

    api.post(
        "/api/v1/nodes", {"metadata": {"name": "old"}, "status": {"allocatable": {"cpu": "9"}}}
    )
    spec = {"nodeName": "old", "containers": [{"name": "c", "image": "i"}]}
    api.post(PODS, {"metadata": {"name": "r"}, "spec": spec | {"initContainers": resources("1")}})
    resize = partial(api.request, "PATCH", f"{PODS}/r/resize", content_type=MERGE)
    feature = "InPlacePodVerticalScalingInitContainers"
    assert resize({"spec": {"initContainers": resources("2")}}).body["message"] == (
        f'pods "r" is forbidden: pod update requires features {feature} which are not available '
        'on node "old"'
    )
    api.patch("/api/v1/nodes/old/status", {"status": {"declaredFeatures": [feature]}})
    until(lambda: resize({"spec": {"initContainers": resources("2")}}).status, 200)
