"""Real helm against a live API server, and `--wait` against a cluster with running pods."""

import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.apiserver_process import ApiServerProcess
from tests.support.kubectl_session import Session
from tests.support.local_cluster import LocalCluster, run

pytestmark = pytest.mark.usefixtures("helm")

CHART = "{apiVersion: v2, name: web, version: 0.1.0, appVersion: '7'}"
NOTES = "It is {{ .Release.Name }}, revision {{ .Release.Revision }}."
VALUES = """
replicas: 2
password: first
containers: [{name: web, image: "nginx:1"}, {name: side, image: busybox}]
"""
WEB = """
{{- $old := lookup "v1" "Secret" .Release.Namespace "web" }}
apiVersion: v1
kind: Secret
metadata: {name: web}
data:
  password: {{ if $old }}{{ $old.data.password }}{{ else }}{{ .Values.password | b64enc }}{{ end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  version: {{ .Capabilities.KubeVersion.Version }}
  deployments: {{ .Capabilities.APIVersions.Has "apps/v1/Deployment" | quote }}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: {{ .Values.containers | toJson }}}
"""
HOOK = """
apiVersion: batch/v1
kind: Job
metadata:
  name: setup
  annotations: {helm.sh/hook: pre-install, helm.sh/hook-delete-policy: hook-succeeded}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: busybox}]}}}
"""
JOB_DONE = {
    "succeeded": 1,
    "startTime": "2026-01-01T00:00:00Z",
    "completionTime": "2026-01-01T00:00:09Z",
    "conditions": [
        {"type": "SuccessCriteriaMet", "status": "True"},
        {"type": "Complete", "status": "True"},
    ],
}
PODS = """
{{- range $name, $hook := dict "setup" "pre-install" "asks" "test" }}
---
apiVersion: v1
kind: Pod
metadata: {name: {{ $name }}, annotations: {helm.sh/hook: {{ $hook }}}}
spec:
  restartPolicy: Never
  containers:
  - {name: main, image: "python:3.14-slim", command: [echo, "{{ $name }} is done"]}
{{- end }}
"""


def write_chart(directory: Path, **templates: str) -> None:
    """Write the chart `web`, with optional extra templates."""
    files = {"Chart.yaml": CHART, "values.yaml": VALUES, "templates/NOTES.txt": NOTES}
    files |= {f"templates/{name}.yaml": text for name, text in {"web": WEB, **templates}.items()}
    for name, text in files.items():
        path = directory / "web" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


@pytest.fixture
def web(session: Session) -> Session:
    """A session whose directory contains the chart `web`."""
    write_chart(session.directory)
    return session


@pytest.mark.quick
def test_install_upgrade_rollback_and_uninstall(web: Session) -> None:
    web.play("""
$ helm install web ./web
NAME: web
LAST DEPLOYED: …
NAMESPACE: install-upgrade-rollback-and-uninstall
STATUS: deployed
REVISION: 1
DESCRIPTION: Install complete
TEST SUITE: None
NOTES:
It is web, revision 1.
$ kubectl get cm web -o jsonpath={.data}
{"deployments":"true","version":"v1.36.0"}
$ helm upgrade web ./web --set password=second,replicas=3
Release "web" has been upgraded. Happy Helming!
…
$ kubectl get deploy web -o jsonpath={.spec.replicas}
3
$ helm rollback web 1
Rollback was a success! Happy Helming!
$ kubectl get deploy web -o jsonpath={.spec.replicas}
2
$ helm history web
REVISION…DESCRIPTION…
1…superseded…web-0.1.0…7…Install complete
2…superseded…web-0.1.0…7…Upgrade complete
3…deployed…web-0.1.0…7…Rollback to 1
$ helm list --short
web
$ helm uninstall web
release "web" uninstalled
$ kubectl get all,configmaps,secrets
No resources found in install-upgrade-rollback-and-uninstall namespace.
""")


def test_lookup_function_reads_live_objects(web: Session) -> None:
    rendered = "helm template web ./web --show-only templates/web.yaml --set password=second"
    assert "password: c2Vjb25k" in web.run(rendered)
    web.run("helm install web ./web")
    assert "password: c2Vjb25k" in web.run(rendered)
    assert "password: Zmlyc3Q=" in web.run(f"{rendered} --dry-run=server")
    manifest = yaml.safe_load_all(web.run("helm get manifest web"))
    assert {each["kind"] for each in manifest} == {"ConfigMap", "Deployment", "Secret", "Service"}


@pytest.mark.parametrize("side", ["server", "client"])
def test_upgrade_preserves_fields_of_other_managers(web: Session, side: str) -> None:
    flag = f"--server-side={str(side == 'server').lower()}"
    web.run(f"helm install web ./web {flag}")
    mesh = '{"spec":{"template":{"spec":{"containers":[{"name":"mesh","image":"m"}]}}}}'
    web.run(f"kubectl patch deploy web -p '{mesh}'")
    web.write("new.yaml", "containers: [{name: web, image: 'nginx:2'}]")
    assert "REVISION: 2" in web.run(f"helm upgrade web ./web --values new.yaml {flag}")
    jsonpath = "{range .spec.template.spec.containers[*]}{.name}={.image} {end}"
    images = web.run(f"kubectl get deploy web -o 'jsonpath={jsonpath}'")
    assert set(images.split()) == {"web=nginx:2", "mesh=m"}


def test_upgrade_conflict_names_the_other_manager(web: Session) -> None:
    web.run("helm install web ./web")
    web.play("""
$ kubectl scale deploy web --replicas=5
deployment.apps/web scaled
$ helm upgrade web ./web --set replicas=3
…conflict with "kubectl" with subresource "scale" using apps/v1: .spec.replicas
[exit 1]
$ helm upgrade web ./web --set replicas=3 --force-conflicts
Release "web" has been upgraded. Happy Helming!
…
$ helm install other ./web
…invalid ownership metadata; …key "meta.helm.sh/release-name" must equal "other": …
[exit 1]
""")


def test_invalid_chart_is_rejected_without_leftovers(web: Session) -> None:
    web.play("""
$ helm install web ./web --set containers[0].name=a,containers[0].odd=1 --rollback-on-failure
….odd: field not declared in schema
[exit 1]
$ helm list --short
$ kubectl get all,configmaps,secrets
No resources found in invalid-chart-is-rejected-without-leftovers namespace.
""")
    write_chart(web.directory, odd="{apiVersion: example.com/v1, kind: Odd, metadata: {name: odd}}")
    web.play("""
$ helm install web ./web --dry-run=server
…no matches for kind "Odd" in version "example.com/v1"…
[exit 1]
""")


def test_a_hook_is_awaited_until_its_job_is_complete(kube: ApiServerProcess, web: Session) -> None:
    """No Job controller runs here, so the test marks the Job as complete."""
    write_chart(web.directory, hook=HOOK)
    jobs = f"/apis/batch/v1/namespaces/{web.namespace}/jobs"
    command = ["helm", "install", "web", str(web.directory / "web"), "--namespace", web.namespace]
    with kube.watch(f"{jobs}?watch=true", timeout_s=30) as events:
        helm = subprocess.Popen(command, env=kube.environment(), stdout=subprocess.PIPE, text=True)
        try:
            assert next(events)[0] == "ADDED"
            assert "deployment" not in web.run("kubectl get deployments --output=name")
            kube.request(
                "PATCH",
                f"{jobs}/setup/status",
                {"status": JOB_DONE},
                headers={"Content-Type": "application/merge-patch+json"},
            )
            output, _ = helm.communicate(timeout=30)
        finally:
            helm.kill()
            helm.wait()
        assert [next(events)[0] for _ in range(2)] == ["MODIFIED", "DELETED"]
    assert "STATUS: deployed" in output


def test_default_chart_from_helm_create_installs_unchanged(session: Session) -> None:
    session.run("helm create shop")
    flags = "--set ingress.enabled=true,autoscaling.enabled=true"
    assert "STATUS: deployed" in session.run(f"helm install shop ./shop {flags}")
    kinds = "deployment,service,ingress,horizontalpodautoscaler,serviceaccount"
    output = session.run(f"kubectl get {kinds} -l app.kubernetes.io/instance=shop -o name")
    assert len(output.splitlines()) == len(kinds.split(","))


@pytest.mark.parametrize("cluster", ["process"], indirect=True)
def test_helm_waits_for_pods_and_rolls_back_on_failure(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    write_chart(tmp_path, pods=PODS)
    wait_flags = ("--namespace=helm", "--wait", "--timeout=60s")
    sleeper = {"name": "web", "image": "python:3.14-slim", "command": ["sleep", "1000"]}
    good = tmp_path / "good.yaml"
    bad = tmp_path / "bad.yaml"
    good.write_text(yaml.safe_dump({"containers": [sleeper]}))
    bad.write_text(yaml.safe_dump({"containers": [sleeper | {"command": ["false"]}]}))

    def helm(*arguments: str) -> str:
        return run("helm", *arguments, env=cluster.environment)

    chart = str(tmp_path / "web")
    helm("install", "web", chart, f"--values={good}", "--create-namespace", *wait_flags)
    deployment = cluster.kubectl_json("get", "deployment", "web", "--namespace=helm")
    assert deployment["status"]["readyReplicas"] == 2
    assert "asks is done" in helm("test", "web", "--namespace=helm", "--logs")
    flags = ("--rollback-on-failure", f"--values={bad}", "--namespace=helm", "--timeout=5s")
    with pytest.raises(AssertionError, match="not ready"):
        helm("upgrade", "web", chart, *flags)
    assert "Rollback to 1" in helm("history", "web", "--namespace=helm")
    assert "python:3.14-slim" in helm("get", "values", "web", "--namespace=helm")
    helm("uninstall", "web", *wait_flags)
    assert cluster.kubectl("get", "deployments,services", "--namespace=helm", "-o", "name") == ""
    cluster.kubectl("delete", "namespace/helm")  # waits until its pods are deleted too
