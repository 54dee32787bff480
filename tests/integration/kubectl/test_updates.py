"""Updating objects with kubectl: apply, edit, patch, replace, label, annotate, set, scale."""

from tests.support.kubectl_session import Session

ONE = """
apiVersion: v1
kind: ConfigMap
metadata: {name: one, labels: {app: pair}}
data: {size: small}
"""
TWO = ONE.replace("one", "two")


def test_apply_diff_prune_and_last_applied(session: Session) -> None:
    session.write("pair/one.yaml", ONE)
    session.write("pair/two.yaml", TWO)
    session.write("one.yaml", ONE.replace("small", "large"))
    session.write("pair/kustomization.yaml", "namePrefix: my-\nresources: [one.yaml]\n")
    session.play("""
$ kubectl apply -f pair/one.yaml -f pair/two.yaml
configmap/one created
configmap/two created
$ kubectl apply -k pair
configmap/my-one created
$ kubectl diff -k pair
$ kubectl diff -f one.yaml
diff -u -N …/v1.ConfigMap.apply-diff-prune-and-last-applied.one …
@@ -1,6 +1,6 @@
 apiVersion: v1
 data:
-  size: small
+  size: large
 kind: ConfigMap
 metadata:
   annotations:
[exit 1]
$ kubectl apply -f one.yaml --dry-run=server
configmap/one configured (server dry run)
$ kubectl apply -f one.yaml --dry-run=client
configmap/one configured (dry run)
$ kubectl get cm one -o jsonpath={.data.size}
small
$ kubectl apply -f one.yaml --prune -l app=pair --prune-allowlist=core/v1/ConfigMap
configmap/one configured
configmap/my-one pruned
configmap/two pruned
$ kubectl apply -f one.yaml
configmap/one unchanged
$ kubectl apply view-last-applied cm/one
apiVersion: v1
data:
  size: large
kind: ConfigMap
metadata:
  annotations: {}
  labels:
    app: pair
  name: one
  namespace: apply-diff-prune-and-last-applied
$ kubectl apply set-last-applied -f pair/one.yaml
configmap/one configured
$ KUBE_EDITOR="sed -i s/small/huge/" kubectl apply edit-last-applied cm/one
configmap/one edited
$ kubectl apply view-last-applied cm/one -o json
{
  "apiVersion": "v1",
  "data": {
    "size": "huge"
  },
…
""")


def test_field_validation_strict_warn_and_ignore(session: Session) -> None:
    session.write("odd.yaml", ONE + "colour: red\n")
    session.play("""
$ kubectl apply -f odd.yaml
Error from server (BadRequest): error when creating "odd.yaml": ConfigMap in version "v1" cannot be handled as a ConfigMap: strict decoding error: unknown field "colour"
[exit 1]
$ kubectl apply -f odd.yaml --validate=strict --dry-run=server
Error from server (BadRequest): error when creating "odd.yaml": ConfigMap in version "v1" cannot be handled as a ConfigMap: strict decoding error: unknown field "colour"
[exit 1]
$ kubectl apply -f odd.yaml --validate=warn
configmap/one created
Warning: unknown field "colour"
$ kubectl apply -f odd.yaml --validate=ignore
configmap/one configured
""")


def test_edit_saves_valid_changes_and_cancels_otherwise(session: Session) -> None:
    session.write("one.yaml", ONE)
    session.play("""
$ kubectl create -f one.yaml
configmap/one created
$ EDITOR="sed -i s/small/large/" kubectl edit cm one
configmap/one edited
$ kubectl get cm one -o jsonpath={.data.size}
large
$ EDITOR=true kubectl edit cm one
Edit cancelled, no changes made.
$ EDITOR="sed -i s/size/si_ze!/" kubectl edit cm one
…
error: Edit cancelled, no valid changes were saved.
[exit 1]
$ EDITOR="sed -i s/large/small/" kubectl edit cm one -o json --save-config
{…
}
$ kubectl get cm one -o jsonpath={.metadata.annotations}
{"kubectl.kubernetes.io/last-applied-configuration":…}
""")


def test_strategic_merge_and_json_patch_semantics(session: Session) -> None:
    session.play("""
$ kubectl create deployment web --image=nginx:1
deployment.apps/web created
$ kubectl patch deploy web -p '{"spec":{"template":{"spec":{"containers":[{"name":"side","image":"busybox:1"}]}}}}'
deployment.apps/web patched
$ kubectl get deploy web -o jsonpath={.spec.template.spec.containers[*].name}
side nginx
$ kubectl patch deploy web -p '{"spec":{"template":{"spec":{"containers":[{"name":"side","$patch":"delete"}]}}}}'
deployment.apps/web patched
$ kubectl patch deploy web --type=merge -p '{"spec":{"paused":true,"minReadySeconds":3}}'
deployment.apps/web patched
$ kubectl patch deploy web --type=merge -p '{"spec":{"paused":null}}'
deployment.apps/web patched
$ kubectl patch deploy web --type=json -p '[{"op":"test","path":"/spec/minReadySeconds","value":3},{"op":"remove","path":"/spec/minReadySeconds"}]'
deployment.apps/web patched
$ kubectl get deploy web -o jsonpath={.spec.paused},{.spec.minReadySeconds},{.spec.template.spec.containers[*].name}
,,nginx
$ kubectl patch deploy web -p '{}'
deployment.apps/web patched (no change)
$ kubectl patch deploy web --subresource=scale --type=merge -p '{"spec":{"replicas":5}}'
scale.autoscaling/web patched
$ kubectl patch deploy web --subresource=status --type=merge -p '{"status":{"replicas":5},"spec":{"replicas":9}}'
deployment.apps/web patched
$ kubectl get deploy web -o jsonpath={.spec.replicas},{.status.replicas}
5,5
$ kubectl patch deploy web -p '{"spec":{"replicas":-1}}'
The Deployment "web" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0
[exit 1]
$ kubectl patch deploy web -p '{"spec":{"selector":{"matchLabels":{"app":"other"}}}}'
The Deployment "web" is invalid:
* spec.template.metadata.labels: Invalid value: {"app":"web"}: `selector` does not match template `labels`
* spec.selector: Invalid value: {"matchLabels":{"app":"other"}}: field is immutable
[exit 1]
$ kubectl patch deploy web --type=json -p '[{"op":"remove","path":"/spec/nothing"}]'
The request is invalid: the server rejected our request due to an error in our request
[exit 1]
$ kubectl patch deploy none -p '{}'
Error from server (NotFound): deployments.apps "none" not found
[exit 1]
""")


def test_patch_with_wrong_types_is_quoted_in_the_error(session: Session) -> None:
    session.write("one.yaml", ONE)
    session.play("""
$ kubectl create -f one.yaml
configmap/one created
$ kubectl patch cm one -p '{"data":{"size":5}}'
The request is invalid: patch: Invalid value: "map[data:map[size:5]]": cannot convert int64 to string
[exit 1]
$ kubectl patch cm one --type=merge -p '{"data":{"size":5}}'
The request is invalid: patch: Invalid value: "{…}": json: cannot unmarshal number into Go struct field ConfigMap.data of type string
[exit 1]
$ kubectl patch cm one --type=json -p '[{"op":"add","path":"/data","value":[]}]'
The request is invalid: patch: Invalid value: "{…}": json: cannot unmarshal array into Go struct field ConfigMap.data of type map[string]string
[exit 1]
$ kubectl patch cm one -p '{"colour":"red"}'
configmap/one patched (no change)
Warning: unknown field "colour"
""")


def test_replace_conflicts_on_a_stale_resource_version(session: Session) -> None:
    session.write("one.yaml", ONE)
    session.write("stale.yaml", ONE.replace("name: one", 'name: one, resourceVersion: "1"'))
    session.write("two.yaml", TWO)
    session.play("""
$ kubectl create -f one.yaml
configmap/one created
$ kubectl create -f one.yaml
Error from server (AlreadyExists): error when creating "one.yaml": configmaps "one" already exists
[exit 1]
$ kubectl replace -f one.yaml
configmap/one replaced
$ kubectl replace -f stale.yaml
Error from server (Conflict): error when replacing "stale.yaml": Operation cannot be fulfilled on configmaps "one": the object has been modified; please apply your changes to the latest version and try again
[exit 1]
$ kubectl replace -f two.yaml
Error from server (NotFound): error when replacing "two.yaml": configmaps "two" not found
[exit 1]
$ kubectl replace --force -f one.yaml
configmap "one" deleted
configmap/one replaced
""")


def test_label_and_annotate_need_overwrite_to_change_values(session: Session) -> None:
    session.write("one.yaml", ONE)
    session.play("""
$ kubectl create -f one.yaml
configmap/one created
$ kubectl label cm one tier=front
configmap/one labeled
$ kubectl label cm one tier=back
error: 'tier' already has a value (front), and --overwrite is false
[exit 1]
$ kubectl label cm one tier=back --overwrite
configmap/one labeled
$ kubectl label cm one tier=front --overwrite --resource-version=1
Error from server (Conflict): Operation cannot be fulfilled on configmaps "one": the object has been modified; please apply your changes to the latest version and try again
[exit 1]
$ kubectl label cm one tier-
configmap/one unlabeled
$ kubectl label cm one --list
app=pair
$ kubectl label cm --all all=yes
configmap/one labeled
$ kubectl label cm one 'bad key=x'
The ConfigMap "one" is invalid: metadata.labels: Invalid value: "bad key": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')
[exit 1]
$ kubectl annotate cm one note=first
configmap/one annotated
$ kubectl annotate cm one note=second
error: --overwrite is false but found the following declared annotation(s): 'note' already has a value (first)
[exit 1]
$ kubectl annotate cm one note=second --overwrite
configmap/one annotated
$ kubectl annotate cm one note-
configmap/one annotated
$ kubectl get cm one --show-labels
NAME   DATA   AGE   LABELS
one    1      …     all=yes,app=pair
""")


def test_set_image_env_resources_serviceaccount_and_selector(session: Session) -> None:
    session.play("""
$ kubectl create deployment web --image=nginx:1
deployment.apps/web created
$ kubectl create configmap settings --from-literal=SIZE=big
configmap/settings created
$ kubectl set image deploy/web nginx=nginx:2
deployment.apps/web image updated
$ kubectl set image deploy/web other=nginx:2
error: unable to find container named "other"
[exit 1]
$ kubectl set env deploy/web COLOUR=red
deployment.apps/web env updated
$ kubectl set env deploy/web --from=configmap/settings
deployment.apps/web env updated
$ kubectl set env deploy/web --list
# Deployment web, container nginx
COLOUR=red
# SIZE from configmap settings, key SIZE
$ kubectl set env deploy/web COLOUR-
deployment.apps/web env updated
$ kubectl set resources deploy web --limits=cpu=200m,memory=512Mi --requests=cpu=100m
deployment.apps/web resource requirements updated
$ kubectl set serviceaccount deploy web robot
deployment.apps/web serviceaccount updated
$ kubectl get deploy web -o jsonpath={.spec.template.spec.containers[0].resources}{.spec.template.spec.serviceAccountName}
{"limits":{"cpu":"200m","memory":"512Mi"},"requests":{"cpu":"100m"}}robot
$ kubectl set resources deploy web --limits=cpu=50m
error: failed to patch resources update to pod template Deployment.apps "web" is invalid: spec.template.spec.containers[0].resources.requests: Invalid value: "100m": must be less than or equal to cpu limit of 50m
[exit 1]
$ kubectl create service clusterip front --tcp=80
service/front created
$ kubectl set selector service front app=web
service/front selector updated
$ kubectl get service front -o jsonpath={.spec.selector}
{"app":"web"}
""")


def test_scale_checks_preconditions(session: Session) -> None:
    session.play("""
$ kubectl create deployment web --image=nginx:1 --replicas=2
deployment.apps/web created
$ kubectl scale deploy web --replicas=3 --current-replicas=5
error: Expected replicas to be 5, was 2
[exit 1]
$ kubectl scale deploy web --replicas=3 --current-replicas=2
deployment.apps/web scaled
$ kubectl scale deploy web --replicas=4 --resource-version=1
error: Expected resource version to be 1, was …
[exit 1]
$ kubectl scale deploy --all --replicas=4
deployment.apps/web scaled
$ kubectl scale cm none --replicas=1
…configmaps "none" not found
[exit 1]
$ kubectl get deploy web --subresource=scale
NAME   DESIRED   AVAILABLE   AGE
web    4         0           …
$ kubectl get deploy web --subresource=scale -o jsonpath={.kind},{.spec.replicas},{.status.selector}
Scale,4,app=web
$ kubectl get deploy web --subresource=status
NAME   READY   UP-TO-DATE   AVAILABLE   AGE
web    0/4     0            0           …
""")


def test_rollouts_pause_resume_and_restart(session: Session) -> None:
    session.play("""
$ kubectl create deployment web --image=nginx:1
deployment.apps/web created
$ kubectl rollout pause deploy/web
deployment.apps/web paused
$ kubectl rollout pause deploy/web
error: deployments.apps "web" is already paused
[exit 1]
$ kubectl rollout restart deploy/web
error: deployments.apps "web" can't restart paused deployment (run rollout resume first)
[exit 1]
$ kubectl rollout resume deploy/web
deployment.apps/web resumed
$ kubectl rollout restart deploy/web
deployment.apps/web restarted
$ kubectl rollout status deploy/web --watch=false
Waiting for deployment spec update to be observed...
$ kubectl rollout history deploy/web
deployment.apps/web
No rollout history found.
$ kubectl rollout undo deploy/web
error: no rollout history found for deployment "web"
[exit 1]
""")
