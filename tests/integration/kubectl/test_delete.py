"""kubectl delete and kubectl wait."""

import subprocess

from tests.support.apiserver_process import ApiServerProcess
from tests.support.kubectl_session import Session

MAP = """
apiVersion: v1
kind: ConfigMap
metadata: {name: one, labels: {app: some}}
data: {size: small}
"""
WITH_FINALIZER = MAP.replace("name: one", "name: held, finalizers: [example.com/hold]")


def test_delete_by_name_file_selector_and_all(session: Session) -> None:
    session.write("one.yaml", MAP)
    session.play("""
$ kubectl create -f one.yaml
configmap/one created
$ kubectl delete cm one --dry-run=server
configmap "one" deleted (server dry run)
$ kubectl delete cm one --dry-run=client
configmap "one" deleted (dry run)
$ kubectl delete -f one.yaml
configmap "one" deleted
$ kubectl delete -f one.yaml
Error from server (NotFound): error when deleting "one.yaml": configmaps "one" not found
[exit 1]
$ kubectl delete cm one --ignore-not-found
$ kubectl create -f one.yaml
configmap/one created
$ kubectl delete cm -l app=some
configmap "one" deleted
$ kubectl create -f one.yaml
configmap/one created
$ kubectl delete cm --all
configmap "one" deleted
$ kubectl delete cm --all
No resources found
$ kubectl create -f one.yaml
configmap/one created
$ kubectl delete --raw /api/v1/namespaces/delete-by-name-file-selector-and-all/configmaps/one
{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Success","details":{"name":"one","kind":"configmaps","uid":"…"}}
""")


def test_finalizer_blocks_deletion(session: Session) -> None:
    session.write("held.yaml", WITH_FINALIZER)
    session.play("""
$ kubectl create -f held.yaml
configmap/held created
$ kubectl delete cm held --wait=false
configmap "held" deleted
$ kubectl delete cm held --timeout=300ms
configmap "held" deleted
error: timed out waiting for the condition on configmaps/held
[exit 1]
$ kubectl patch cm held --type=json -p '[{"op":"add","path":"/metadata/finalizers/-","value":"example.com/more"}]'
The ConfigMap "held" is invalid: metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers []string{"example.com/more"}
[exit 1]
$ kubectl patch cm held --type=merge -p '{"metadata":{"finalizers":null}}'
configmap/held patched
$ kubectl get cm held
Error from server (NotFound): configmaps "held" not found
[exit 1]
""")


def test_foreground_and_orphan_cascades_add_finalizers(session: Session) -> None:
    session.play("""
$ kubectl create deployment back --image=nginx:1
deployment.apps/back created
$ kubectl create deployment fore --image=nginx:1
deployment.apps/fore created
$ kubectl create deployment orphan --image=nginx:1
deployment.apps/orphan created
$ kubectl delete deploy back --cascade=background
deployment.apps "back" deleted
$ kubectl delete deploy fore --cascade=foreground --wait=false
deployment.apps "fore" deleted
$ kubectl delete deploy orphan --cascade=orphan --wait=false
deployment.apps "orphan" deleted
$ kubectl get deploy -o custom-columns=NAME:.metadata.name,HELD:.metadata.finalizers
NAME    HELD
fore    [foregroundDeletion]
orphan  [orphan]
""")


def test_only_scheduled_pods_are_deleted_gracefully(session: Session) -> None:
    session.play("""
$ kubectl run waiting --image=busybox:1
pod/waiting created
$ kubectl delete pod waiting
pod "waiting" deleted
$ kubectl run placed --image=busybox:1 --overrides='{"spec":{"nodeName":"somewhere"}}'
pod/placed created
$ kubectl delete pod placed --wait=false --grace-period=7
pod "placed" deleted
$ kubectl get pod placed -o jsonpath={.metadata.deletionGracePeriodSeconds}
7
$ kubectl delete pod placed --force
pod "placed" force deleted
Warning: Immediate deletion does not wait for confirmation that the running resource has been terminated. The resource may continue to run on the cluster indefinitely.
$ kubectl get pods
No resources found in only-scheduled-pods-are-deleted-gracefully namespace.
""")


def test_wait_returns_on_the_condition_or_times_out(session: Session) -> None:
    session.write("one.yaml", MAP)
    session.play("""
$ kubectl create -f one.yaml
configmap/one created
$ kubectl wait --for=create cm/one --timeout=5s
configmap/one condition met
$ kubectl wait --for=jsonpath={.data.size}=small cm/one --timeout=5s
configmap/one condition met
$ kubectl wait --for=condition=Ready cm/one --timeout=300ms
error: timed out waiting for the condition on configmaps/one
[exit 1]
$ kubectl wait --for=delete cm/one --timeout=300ms
error: timed out waiting for the condition on configmaps/one
[exit 1]
$ kubectl wait --for=delete cm/none --timeout=5s
$ kubectl wait --for=condition=Ready cm/none --timeout=300ms
Error from server (NotFound): configmaps "none" not found
[exit 1]
$ kubectl create deployment web --image=nginx:1
deployment.apps/web created
$ kubectl patch deploy web --subresource=status --type=merge -p '{"status":{"conditions":[{"type":"Available","status":"True"}]}}'
deployment.apps/web patched
$ kubectl wait --for=condition=available deploy/web --timeout=5s
deployment.apps/web condition met
""")


def test_delete_waits_until_the_finalizer_is_removed(
    kube: ApiServerProcess, session: Session
) -> None:
    session.write("held.yaml", WITH_FINALIZER)
    session.run("kubectl create -f held.yaml")
    process = subprocess.Popen(
        ["kubectl", "delete", "cm", "held", "-n", session.namespace],
        env=kube.environment(),
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        assert process.stdout.readline().startswith('configmap "held" deleted')
        session.run("""kubectl patch cm held --type=merge -p '{"metadata":{"finalizers":null}}'""")
        assert process.wait(10) == 0
    finally:
        process.kill()
        process.communicate()
