"""Admission webhooks and policies from the files in `staticManifestsDir`."""

import base64
import json

import pytest
import yaml

from tests.support import generated_chains
from tests.support.apiserver_process import ApiServerProcess
from tests.support.generated_replies import Peer
from tests.support.waiting import until, until_logged

pytestmark = pytest.mark.quick

GROUP = "admissionregistration.k8s.io"
NAME = "guard.static.k8s.io"
POLICY = "ValidatingAdmissionPolicy"
WEBHOOK = "MutatingAdmissionWebhook"
MAPS = "/api/v1/namespaces/default/configmaps"
BINDINGS = f"/apis/{GROUP}/v1/validatingadmissionpolicybindings"
RULE = {"apiGroups": ["*"], "apiVersions": ["v1"], "operations": ["CREATE"]}
RULES = [RULE | {"resources": ["configmaps", "validatingadmissionpolicybindings"]}]


def manifest(kind, name=NAME, **parts):
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": name}, **parts}


def policy(refused="bad", name=NAME, **spec):
    validation = {"expression": f"object.metadata.name != '{refused}'"}
    spec = {"matchConstraints": {"resourceRules": RULES}, "validations": [validation], **spec}
    return manifest(POLICY, name, spec=spec)


def binding(name=NAME, policy=NAME):
    spec = {"policyName": policy, "validationActions": ["Deny"]}
    return manifest(f"{POLICY}Binding", name, spec=spec)


def webhook(**client):
    hook = {"name": "a.b.c", "clientConfig": client, "rules": RULES, "sideEffects": "None"}
    hooks = [hook | {"admissionReviewVersions": ["v1"]}]
    return manifest("MutatingWebhookConfiguration", webhooks=hooks)


def write(directory, *documents):
    (directory / "new").write_text(yaml.safe_dump_all(json.loads(json.dumps(documents))))
    (directory / "new").replace(directory / "all.yaml")


def flags(directory, plugin, version="1.37"):
    """Write the AdmissionConfiguration, and return the flags that use it."""
    plugins = [{"name": plugin, "configuration": {"staticManifestsDir": str(directory)}}]
    tree = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration"}
    (file := directory / "admission.conf").write_text(json.dumps(tree | {"plugins": plugins}))
    return f"--admission-control-config-file={file}", f"--emulated-version={version}"


def create(api, name):
    return api.request("POST", f"{MAPS}?dryRun=All", {"metadata": {"name": name}}).status


def test_policy_guards_admission_itself_and_is_reloaded(start, tmp_path):
    write(tmp_path, policy(), {"apiVersion": "v1", "kind": "List", "items": [binding()]})
    api = start(*flags(tmp_path, POLICY))
    assert (create(api, "bad"), create(api, "worse")) == (422, 201)
    assert api.get(BINDINGS)["items"] == []
    assert NAME in api.expect_error(422, "POST", BINDINGS, binding("bad"))["message"]
    assert "are reserved" in api.expect_error(422, "POST", BINDINGS, binding())["message"]

    write(tmp_path, policy("worse"), binding())
    until(lambda: (create(api, "bad"), create(api, "worse")), (201, 422))
    write(tmp_path, binding())
    until_logged(lambda: api.server.log("apiserver"), "admission manifests not reloaded")
    assert create(api, "worse") == 422

    api.post(BINDINGS, binding("stored"))  # it cannot bind the file's policy
    write(tmp_path, policy("worse"))
    until(lambda: create(api, "worse"), 201)


@pytest.mark.core
def test_webhook_mutates_from_the_first_request_on(start, tmp_path):
    tls, bundle = generated_chains.chain([], has_intermediate=False)
    patch = json.dumps([{"op": "add", "path": "/metadata/labels", "value": {"seen": "yes"}}])
    reply = {"allowed": True, "patchType": "JSONPatch"}
    reply["patch"] = base64.b64encode(patch.encode()).decode()
    with Peer(tls) as peer:
        peer.routes["/"] = lambda it: it | {"response": reply | {"uid": it["request"]["uid"]}}
        url = f"https://127.0.0.1:{peer.port}/"
        write(tmp_path, webhook(url=url, caBundle=base64.b64encode(bundle).decode()))
        api = start(*flags(tmp_path, WEBHOOK))
        for path, body in ((MAPS, {"metadata": {"name": "a"}}), (BINDINGS, binding("a"))):
            assert api.post(path, body)["metadata"]["labels"] == {"seen": "yes"}


@pytest.fixture(scope="module")
def stopped(tmp_path_factory):
    server = ApiServerProcess(tmp_path_factory.mktemp("api"), "pybernetes")
    server.start_store()
    yield server
    server.stop_all()


@pytest.mark.core
@pytest.mark.parametrize(
    ("plugin", "documents", "expected"),
    [
        (POLICY, [], "requires the ManifestBasedAdmissionControlConfig feature gate"),
        (POLICY, [policy(name="a")], "must have a name ending with"),
        (POLICY, [policy(), policy()], "duplicate name"),
        (POLICY, [policy(paramKind={"apiVersion": "v1", "kind": "Secret"})], "is not supported"),
        (POLICY, [policy(typo=1)], "strict decoding error"),
        (POLICY, [policy("'")], "compilation failed"),
        (POLICY, ["text"], "unsupported resource type"),
        (WEBHOOK, [policy()], "unsupported resource type"),
        (WEBHOOK, [webhook(service={"name": "a", "namespace": "b"})], "use clientConfig.url"),
    ],
)
def test_invalid_manifests_stop_the_start(stopped, tmp_path, plugin, documents, expected):
    write(tmp_path, *documents)
    stopped.flags = flags(tmp_path, plugin, "1.37" if documents else "1.36")
    (stopped.directory / "apiserver.log").write_text("")
    with pytest.raises(AssertionError, match=expected):
        stopped.start_apiserver()
    assert "Traceback" not in stopped.log("apiserver")
