"""RBAC through kubectl: grants, denials and escalation prevention."""

import pytest

from tests.support.apiserver_process import BOB, ApiServerProcess
from tests.support.kubectl_session import Session

NODE = "system:node:node-1"
READER = """
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader, namespace: SPACE}
rules:
- {apiGroups: [""], resources: [configmaps], resourceNames: [open], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: readers, namespace: SPACE}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: dev}
"""


@pytest.fixture
def bob(session: Session) -> Session:
    return Session(session.server, session.directory / "bob", session.namespace, user=BOB)


@pytest.mark.quick
def test_role_grants_only_its_rules(session: Session, bob: Session) -> None:
    session.write("reader.yaml", READER.replace("SPACE", session.namespace))
    session.play("""
$ kubectl auth reconcile -f reader.yaml
role.rbac.authorization.k8s.io/reader reconciled
rolebinding.rbac.authorization.k8s.io/readers reconciled
	reconciliation required create
	missing rules added:
		{Verbs:[get list watch] APIGroups:[] Resources:[configmaps] ResourceNames:[open] NonResourceURLs:[]}
	reconciliation required create
	missing subjects added:
		{Kind:Group APIGroup:rbac.authorization.k8s.io Name:dev Namespace:}
$ kubectl create configmap open --from-literal=a=b
configmap/open created
$ kubectl create configmap closed
configmap/closed created
$ kubectl auth can-i get configmaps/open --as=bob --as-group=dev
yes
""")
    bob.play(f"""
$ kubectl get configmap open -o jsonpath={{.data}}
{{"a":"b"}}
$ kubectl get configmap --field-selector=metadata.name=open -o name
configmap/open
$ kubectl get configmap closed
Error from server (Forbidden): configmaps "closed" is forbidden: User "bob" cannot get resource "configmaps" in API group "" in the namespace "{session.namespace}"
[exit 1]
$ kubectl get configmaps
Error from server (Forbidden): configmaps is forbidden: User "bob" cannot list resource "configmaps" in API group "" in the namespace "{session.namespace}"
[exit 1]
$ kubectl auth can-i --list
Resources  Non-Resource URLs  Resource Names  Verbs
…
configmaps  []  [open]  [get list watch]
…
""")


def test_privilege_escalation_is_prevented(session: Session, bob: Session) -> None:
    session.play("""
$ kubectl create rolebinding admins --clusterrole=admin --user=bob
rolebinding.rbac.authorization.k8s.io/admins created
""")
    bob.play("""
$ kubectl get namespace -o name --field-selector=metadata.name=kube-system
…
[exit 1]
$ kubectl create rolebinding viewers --clusterrole=view --user=anna
rolebinding.rbac.authorization.k8s.io/viewers created
$ kubectl create rolebinding masters --clusterrole=cluster-admin --user=anna
error: failed to create rolebinding: rolebindings.rbac.authorization.k8s.io "masters" is forbidden: user "bob" (groups=["dev" "system:authenticated"]) is attempting to grant RBAC permissions not currently held:
{APIGroups:["*"], Resources:["*"], Verbs:["*"]}
{NonResourceURLs:["*"], Verbs:["*"]}
[exit 1]
$ kubectl create role nodes --verb=get,list --resource=nodes
Error from server (Forbidden): roles.rbac.authorization.k8s.io "nodes" is forbidden: user "bob" (groups=["dev" "system:authenticated"]) is attempting to grant RBAC permissions not currently held:
{APIGroups:[""], Resources:["nodes"], Verbs:["get" "list"]}
[exit 1]
$ kubectl create rolebinding nobody --clusterrole=missing --user=anna
error: failed to create rolebinding: clusterroles.rbac.authorization.k8s.io "missing" not found
[exit 1]
$ kubectl patch rolebinding viewers --type=merge -p '{"roleRef":{"name":"edit"}}'
The RoleBinding "viewers" is invalid: roleRef: Invalid value: …: cannot change roleRef
[exit 1]
""")
    assert session.namespace in bob.run(f"kubectl get namespace {session.namespace}")


def test_a_node_reads_the_secrets_of_its_pods(session: Session) -> None:
    server = session.server
    namespace = session.namespace
    pod = {
        "metadata": {"name": "p"},
        "spec": {
            "nodeName": "node-1",
            "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "v", "secret": {"secretName": "mine"}}],
        },
    }
    prefix = f"/api/v1/namespaces/{namespace}"
    for path, tree in (
        (f"{prefix}/secrets", {"metadata": {"name": "mine"}}),
        (f"{prefix}/secrets", {"metadata": {"name": "other"}}),
        (f"{prefix}/pods", pod),
    ):
        assert server.request("POST", path, tree)[0] == 201
    assert server.request("GET", f"{prefix}/secrets/mine", user=NODE)[0] == 200
    status, response = server.request("GET", f"{prefix}/secrets/other", user=NODE)
    assert (status, response["message"]) == (
        403,
        f'secrets "other" is forbidden: User "{NODE}" cannot get resource "secrets" in API group '
        f'"" in the namespace "{namespace}": no relationship found between node \'node-1\' and '
        "this object",
    )
    status, response = server.request(
        "POST", "/api/v1/nodes", {"metadata": {"name": "x"}}, user=NODE
    )
    assert (status, response["message"]) == (
        403,
        'nodes "x" is forbidden: node "node-1" is not allowed to modify node "x"',
    )


def test_subject_access_reviews_match_actual_requests(session: Session) -> None:
    server = session.server
    namespace = session.namespace
    account = f"system:serviceaccount:{namespace}:robot"
    session.run("kubectl create serviceaccount robot")
    session.run(
        f"kubectl create rolebinding robots --clusterrole=view --serviceaccount={namespace}:robot"
    )
    group = "/apis/authorization.k8s.io/v1"
    for resource, allowed in (("configmaps", True), ("secrets", False)):
        attributes = {"namespace": namespace, "verb": "list", "resource": resource}
        review = {"spec": {"user": account, "resourceAttributes": attributes}}
        for path in ("subjectaccessreviews", f"namespaces/{namespace}/localsubjectaccessreviews"):
            status, response = server.request("POST", f"{group}/{path}", review)
            assert (status, response["status"]["allowed"]) == (201, allowed)
        assert ("Forbidden" not in session.run(f"kubectl get {resource} --as={account}")) == allowed


def test_node_authorizer_evaluates_field_selectors_in_reviews(session: Session) -> None:
    def allowed(**selector: object) -> object:
        attributes = {"verb": "list", "resource": "pods", "fieldSelector": selector}
        spec = {"user": NODE, "groups": ["system:nodes"], "resourceAttributes": attributes}
        path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        return session.server.request("POST", path, {"spec": spec})[1]["status"]

    own_node = {"key": "spec.nodeName", "operator": "In", "values": ["node-1"]}
    assert allowed(requirements=[own_node]) == {"allowed": True}
    assert allowed(rawSelector="spec.nodeName=node-1") == {"allowed": True}
    assert allowed(rawSelector="spec.nodeName") == {
        "allowed": False,
        "reason": "can only list/watch pods with spec.nodeName field selector",
        "evaluationError": "spec.resourceAttributes.fieldSelector ignored due to parse error",
    }


@pytest.mark.parametrize(
    ("user", "group", "status"),
    [
        (NODE, "system:nodes", {"allowed": True}),
        (NODE, "others", {"allowed": False}),
        ("ann", "system:nodes", {"allowed": False}),
        (
            "system:node:",
            "system:nodes",
            {"allowed": False, "reason": 'unknown node for user "system:node:"'},
        ),
    ],
)
def test_node_authorizer_needs_both_the_group_and_the_prefix(
    session: Session, user: str, group: str, status: object
) -> None:
    attributes = {"verb": "list", "resource": "services"}
    spec = {"user": user, "groups": [group], "resourceAttributes": attributes}
    path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    assert session.server.request("POST", path, {"spec": spec})[1]["status"] == status


def test_default_roles_are_restored_at_startup(kube: ApiServerProcess) -> None:
    roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
    assert kube.request("DELETE", f"{roles}/system:discovery")[0] == 200
    assert kube.request("GET", f"{roles}/system:discovery")[0] == 404
    kube.stop("apiserver")
    kube.start_apiserver()
    assert kube.request("GET", f"{roles}/system:discovery")[0] == 200
