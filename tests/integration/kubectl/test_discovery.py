"""Cluster-wide kubectl commands: api-resources, version, explain, drain, auth, certificate."""

import yaml

from tests.support.apiserver_process import BOB
from tests.support.kubectl_session import Session
from tests.support.paths import MANIFESTS

NODE = """
apiVersion: v1
kind: Node
metadata: {name: a-node}
"""
POD_WITH_PDB = """
apiVersion: v1
kind: Pod
metadata: {name: NAME, namespace: SPACE, labels: {app: guarded}}
spec:
  nodeName: a-node
  containers: [{name: main, image: "busybox:1"}]
"""


def test_api_resources_filters_by_group_verb_scope_and_category(session: Session) -> None:
    session.play("""
$ kubectl api-resources --api-group=apps -o wide
NAME                 SHORTNAMES  APIVERSION  NAMESPACED  KIND                VERBS                                                       CATEGORIES
controllerrevisions              apps/v1     true        ControllerRevision  create,delete,deletecollection,get,list,patch,update,watch
daemonsets           ds          apps/v1     true        DaemonSet           create,delete,deletecollection,get,list,patch,update,watch  all
deployments          deploy      apps/v1     true        Deployment          create,delete,deletecollection,get,list,patch,update,watch  all
replicasets          rs          apps/v1     true        ReplicaSet          create,delete,deletecollection,get,list,patch,update,watch  all
statefulsets         sts         apps/v1     true        StatefulSet         create,delete,deletecollection,get,list,patch,update,watch  all
$ kubectl api-resources --categories=all -o name
pods
replicationcontrollers
services
daemonsets.apps
deployments.apps
replicasets.apps
statefulsets.apps
horizontalpodautoscalers.autoscaling
cronjobs.batch
jobs.batch
$ kubectl api-resources --api-group=rbac.authorization.k8s.io --namespaced=false -o name
clusterrolebindings.rbac.authorization.k8s.io
clusterroles.rbac.authorization.k8s.io
$ kubectl api-resources --api-group= --verbs=create --namespaced --sort-by=kind -o name
bindings
configmaps
endpoints
events
limitranges
persistentvolumeclaims
pods
podtemplates
replicationcontrollers
resourcequotas
secrets
services
serviceaccounts
""")


def test_version_and_cluster_info(session: Session) -> None:
    session.play(f"""
$ kubectl version
Client Version: …
Kustomize Version: …
Server Version: v1.36.0…
$ kubectl cluster-info
Kubernetes control plane is running at https://127.0.0.1:{session.server.port}

To further debug and diagnose cluster problems, use 'kubectl cluster-info dump'.
$ kubectl get --raw /healthz
ok
$ kubectl config current-context
it
$ kubectl top pods
No resources found in version-and-cluster-info namespace.
$ kubectl events
No events found in version-and-cluster-info namespace.
""")
    groups = session.run("kubectl api-versions").split()
    assert groups == sorted(groups)
    assert {"v1", "apps/v1", "autoscaling/v1", "autoscaling/v2"} <= set(groups)
    assert session.run("kubectl get --raw /readyz?verbose").endswith("readyz check passed")
    dump = session.run("kubectl cluster-info dump")
    assert '"kind": "NodeList"' in dump


def test_explain_describes_nested_fields(session: Session) -> None:
    session.play("""
$ kubectl explain pods.spec.containers.image
KIND:       Pod
VERSION:    v1

FIELD: image <string>

…
$ kubectl explain deploy.spec.strategy --api-version=apps/v1
GROUP:      apps
KIND:       Deployment
VERSION:    v1

FIELD: strategy <DeploymentStrategy>

…
  type	<string>
  enum: Recreate, RollingUpdate
…
$ kubectl explain cm --recursive
KIND:       ConfigMap
VERSION:    v1

…
  binaryData	<map[string]string>
  data	<map[string]string>
  immutable	<boolean>
  kind	<string>
  metadata	<ObjectMeta>
    annotations	<map[string]string>
…
$ kubectl explain pods.spec.nothing
KIND:       Pod
VERSION:    v1
error: field "nothing" does not exist
[exit 1]
$ kubectl explain nothing
the server doesn't have a resource type "nothing"
[exit 1]
""")


def test_nodes_are_cordoned_tainted_labelled_and_drained(session: Session) -> None:
    session.write("node.yaml", NODE)
    session.write(
        "pod.yaml", POD_WITH_PDB.replace("NAME", "one").replace("SPACE", session.namespace)
    )
    session.play("""
$ kubectl apply -f node.yaml
node/a-node created
$ kubectl cordon a-node
node/a-node cordoned
$ kubectl get nodes
NAME    STATUS                      ROLES   AGE  VERSION
a-node  Unknown,SchedulingDisabled  <none>  …
$ kubectl uncordon a-node
node/a-node uncordoned
$ kubectl label node a-node node-role.kubernetes.io/worker=
node/a-node labeled
$ kubectl taint node a-node dedicated=batch:NoSchedule
node/a-node tainted
$ kubectl taint node a-node dedicated=other:NoSchedule
error: node a-node already has dedicated taint(s) with same effect(s) and --overwrite is false
[exit 1]
$ kubectl taint node a-node dedicated-
node/a-node untainted
$ kubectl create -f pod.yaml
pod/one created
$ kubectl patch pod one --subresource=status --type=merge -p '{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}'
pod/one patched
$ kubectl create pdb guard --selector=app=guarded --min-available=1
poddisruptionbudget.policy/guard created
$ kubectl patch pdb guard --subresource=status --type=merge -p '{"status":{"observedGeneration":1,"desiredHealthy":1,"currentHealthy":1}}'
poddisruptionbudget.policy/guard patched
$ kubectl drain a-node --force --timeout=1s
node/a-node cordoned
evicting pod nodes-are-cordoned-tainted-labelled-and-drained/one
…
error when evicting pods/"one" -n "nodes-are-cordoned-tainted-labelled-and-drained" (will retry after 5s): Cannot evict pod as it would violate the pod's disruption budget.
…global timeout reached: 1s
[exit 1]
$ kubectl delete pdb guard
poddisruptionbudget.policy "guard" deleted
$ kubectl delete pod one --force --grace-period=0
pod "one" force deleted
Warning: Immediate deletion does not wait for confirmation that the running resource has been terminated. The resource may continue to run on the cluster indefinitely.
$ kubectl drain a-node
node/a-node already cordoned
node/a-node drained
$ kubectl delete node a-node
node "a-node" deleted
""")


def test_auth_whoami_and_can_i_match_authorization(session: Session) -> None:
    session.play("""
$ kubectl auth whoami
ATTRIBUTE  VALUE
Username   kubernetes-admin
Groups     [system:masters system:authenticated]
Extra: authentication.kubernetes.io/credential-id  [X509SHA256=…]
$ kubectl auth can-i delete nodes
yes
Warning: resource 'nodes' is not namespace scoped
$ kubectl auth can-i create pods/exec
yes
""")
    bob = Session(session.server, session.directory / "bob", session.namespace, user=BOB)
    bob.play(f"""
$ kubectl auth can-i create pods
no
[exit 1]
$ kubectl get pods
Error from server (Forbidden): pods is forbidden: User "bob" cannot list resource "pods" in API group "" in the namespace "{session.namespace}"
[exit 1]
$ kubectl get nodes
Error from server (Forbidden): nodes is forbidden: User "bob" cannot list resource "nodes" in API group "" at the cluster scope
[exit 1]
""")


def test_csrs_are_approved_or_denied_once(session: Session) -> None:
    requests = {
        tree["kind"]: tree
        for tree in yaml.safe_load_all((MANIFESTS / "every_other_kind.yaml").read_text())
    }
    request = requests["CertificateSigningRequest"]
    for name in ("good", "bad"):
        session.write(f"{name}.yaml", yaml.safe_dump(request | {"metadata": {"name": name}}))
    session.play("""
$ kubectl create -f good.yaml -f bad.yaml
certificatesigningrequest.certificates.k8s.io/good created
certificatesigningrequest.certificates.k8s.io/bad created
$ kubectl certificate approve good
certificatesigningrequest.certificates.k8s.io/good approved
$ kubectl certificate deny bad
certificatesigningrequest.certificates.k8s.io/bad denied
$ kubectl certificate deny good
error: certificate signing request "good" is already Approved
[exit 1]
$ kubectl certificate approve none
Error from server (NotFound): certificatesigningrequests.certificates.k8s.io "none" not found
[exit 1]
$ kubectl get csr
NAME  AGE  SIGNERNAME                           REQUESTOR         REQUESTEDDURATION  CONDITION
bad   …    kubernetes.io/kube-apiserver-client  kubernetes-admin  <none>             Denied
good  …    kubernetes.io/kube-apiserver-client  kubernetes-admin  <none>             Approved
$ kubectl patch csr good --type=merge -p '{"status":{"certificate":"AAAA"}}'
certificatesigningrequest.certificates.k8s.io/good patched (no change)
$ kubectl patch csr good --type=merge -p '{"spec":{"signerName":"example.com/other"}}'
certificatesigningrequest.certificates.k8s.io/good patched (no change)
$ kubectl describe csr good
Name:               good
…
Requesting User:    kubernetes-admin
Signer:             kubernetes.io/kube-apiserver-client
Status:             Approved
Subject:
         Common Name:    carol
         Serial Number:
Events:  <none>
""")


def test_only_the_admin_may_impersonate(session: Session) -> None:
    session.play(f"""
$ kubectl auth can-i create pods --as=bob
no
[exit 1]
$ kubectl auth can-i create pods --as=anna --as-group=system:masters
yes
$ kubectl auth whoami --as=bob --as-group=dev
ATTRIBUTE  VALUE
Username   bob
Groups     [dev system:authenticated]
$ kubectl get pods --as=bob
Error from server (Forbidden): pods is forbidden: User "bob" cannot list resource "pods" in API group "" in the namespace "{session.namespace}"
[exit 1]
$ kubectl auth can-i --list --no-headers
*.*  []  []  [*]
…
""")
    bob = Session(session.server, session.directory / "bob", session.namespace, user=BOB)
    bob.play("""
$ kubectl get pods --as=anna
Error from server (Forbidden): pods is forbidden: User "bob" cannot impersonate-on:user-info:list resource "pods" in API group "" in the namespace "…"
[exit 1]
""")
