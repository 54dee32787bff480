"""Creates faults, pastes the commands that `why` advises into a shell, and sees the faults go."""

import json
import os
import re
from typing import NamedTuple

import pytest

from tests.support.local_cluster import LocalCluster, run, running
from tests.support.own_network import own_network
from tests.support.waiting import until

from .test_why import report

pytestmark = [pytest.mark.needs("root", "ip", "nft", "kubectl"), pytest.mark.timeout(400)]

LABELS = {"app": "web"}
NETWORKING = "networking.k8s.io/v1"
TYPO = {"command": ["slep", "infinity"]}
FIX_TYPO = "s/- slep/- sleep/"
JOB_TYPO = {"command": ["slep", "0"]}
KEY = {"name": "settings", "key": "mode"}


def new(api_version, kind, name="web", meta=(), **spec):
    return {
        "apiVersion": api_version,
        "kind": kind,
        "metadata": dict(meta, name=name),
        "spec": spec,
    }


def template(container=(), **spec):
    main = {"name": "main", "image": "shell:1", "command": ["sleep", "infinity"], **dict(container)}
    spec |= {"containers": [main, *spec.get("containers", ())], "terminationGracePeriodSeconds": 0}
    return {"metadata": {"labels": LABELS}, "spec": spec}


def pod(container=(), **spec):
    return new("v1", "Pod", meta={"labels": LABELS}, **template(container, **spec)["spec"])


def workload(kind, container=(), pod_spec=(), **spec):
    pods = template(container, **dict(pod_spec))
    return new("apps/v1", kind, selector={"matchLabels": LABELS}, template=pods, **spec)


def deployment(container=(), **pod_spec):
    return workload("Deployment", container, pod_spec)


def job(container, pod_spec=(), **spec):
    pods = template(container, restartPolicy="Never", **dict(pod_spec))
    return new("batch/v1", "Job", template=pods, backoffLimit=0, **spec)


def service(app="web", target=8080):
    return new("v1", "Service", selector={"app": app}, ports=[{"port": 80, "targetPort": target}])


def ingress(port=80, **spec):
    backend = {"service": {"name": "web", "port": {"number": port}}}
    paths = [{"path": f"/{port}", "pathType": "Prefix", "backend": backend}]
    return new(NETWORKING, "Ingress", rules=[{"http": {"paths": paths}}], **spec)


def policy(direction, **port):
    rules = {direction.lower(): [{"ports": [port]}]}
    return new(NETWORKING, "NetworkPolicy", podSelector={}, policyTypes=[direction], **rules)


def pvc(**spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "9Gi"}}}
    return new("v1", "PersistentVolumeClaim", **spec)


def hpa(target, **spec):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": target}
    return new(
        "autoscaling/v2", "HorizontalPodAutoscaler", scaleTargetRef=target, maxReplicas=1, **spec
    )


def variable(**source):
    return {"env": [{"name": "MODE", "valueFrom": source}]}


class Case(NamedTuple):
    reason: str
    objects: list[dict]
    edit: str = ""
    """What the user changes in the editor, as a sed script."""
    prepare: str = ""
    """A shell command that completes the fault; `$k` is kubectl in the case's namespace."""
    step: int = 0


CANNOT_RUN = "RunContainerError"
FAILING = {"exec": {"command": ["false"]}, "timeoutSeconds": 60}
TRUE = {"command": ["true"]}
SIDECAR = {"name": "side", "image": "shell:1", "command": ["sleep"], "args": ["infinity"]}
CASES = {
    "pod": Case(CANNOT_RUN, [pod(TYPO)], FIX_TYPO),
    "debugged-pod": Case(CANNOT_RUN, [pod(TYPO)], FIX_TYPO, "$k debug web --image=shell:1 -- true"),
    **{
        kind.lower(): Case(CANNOT_RUN, [workload(kind, TYPO), service()], FIX_TYPO)
        for kind in ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet")
    },
    "on-delete": Case(
        CANNOT_RUN, [workload("DaemonSet", TYPO, updateStrategy={"type": "OnDelete"})], FIX_TYPO
    ),
    "paused-typo": Case(
        CANNOT_RUN,
        [deployment(TYPO)],
        FIX_TYPO,
        "$k wait deploy/web --for=condition=Progressing; $k rollout pause deploy/web",
    ),
    "job": Case("JobFailed", [job(JOB_TYPO)], FIX_TYPO),
    "cronjob": Case(
        "JobFailed",
        [
            new(
                "batch/v1",
                "CronJob",
                schedule="@yearly",
                jobTemplate={"spec": job(JOB_TYPO)["spec"]},
            )
        ],
        FIX_TYPO,
        "$k create job now --from=cronjob/web",
    ),
    "deadline": Case(
        "JobFailed", [job((), activeDeadlineSeconds=1)], "/activeDeadline/d; s/infinity/'0'/"
    ),
    "sidecar": Case(
        "SidecarKeepsJobRunning",
        [job(TRUE, {"containers": [SIDECAR]})],
        r"s/^      - args:/      initContainers:\n      - restartPolicy: Always\n        args:/",
    ),
    "outdated-pod": Case(
        CANNOT_RUN,
        [workload("StatefulSet", TYPO)],
        prepare=f"$k wait pod/web-0 --for=create; EDIT='{FIX_TYPO}' $k edit sts/web;"
        " $k wait sts/web --for=jsonpath={.status.observedGeneration}=2",
    ),
    "pod-security": Case(
        "PodSecurityDenied",
        [workload("Deployment", (), {"hostPID": True}, replicas=0)],
        "/hostPID: true/d",
        "$k label ns/pod-security pod-security.kubernetes.io/enforce=baseline;"
        " $k scale deploy/web --replicas=1",
    ),
    "suspended": Case("Waiting", [job(TRUE, suspend=True)]),
    "paused": Case("Waiting", [workload("Deployment", paused=True)]),
    "probe": Case(
        "ReadinessProbeFailed",
        [pod({"readinessProbe": FAILING})],
        's/"false"/"true"/',
    ),
    "liveness": Case(
        "LivenessProbeFailed",
        [deployment({"livenessProbe": FAILING | {"periodSeconds": 1, "failureThreshold": 1}})],
        's/"false"/"true"/',
    ),
    "secret": Case("SecretNotFound", [pod(variable(secretKeyRef=KEY))]),
    "configmap": Case("ConfigMapNotFound", [pod({"envFrom": [{"configMapRef": {"name": "all"}}]})]),
    "key": Case(
        "ConfigMapKeyNotFound",
        [pod(variable(configMapKeyRef=KEY))],
        "s/mood:/mode:/",
        "$k create configmap settings --from-literal=mood=on",
    ),
    "requests": Case(
        "Unschedulable", [pod({"resources": {"requests": {"cpu": "9k"}}})], "s/: 9k$/: 9m/"
    ),
    "node-label": Case("Unschedulable", [pod(nodeSelector={"disk": "ssd"})]),
    "gate": Case("SchedulingGated", [pod(schedulingGates=[{"name": "example.com/gate"}])]),
    "account": Case("ServiceAccountNotFound", [deployment(serviceAccountName="robot")]),
    "priority": Case(
        "PriorityClassNotFound",
        [job(TRUE, {"priorityClassName": "top"})],
        "/priorityClassName: top/d",
        step=1,
    ),
    "quota": Case(
        "QuotaExceeded",
        [new("v1", "ResourceQuota", hard={"pods": "0"}), workload("Deployment", replicas=0)],
        's/pods: "0"/pods: "1"/',
        "$k scale deploy/web --replicas=1",
    ),
    "quota-requests": Case(
        "QuotaRequiresResources",
        [new("v1", "ResourceQuota", hard={"cpu": "1"}), workload("Deployment", replicas=0)],
        "s/resources: {}$/resources: {requests: {cpu: 1m}}/",
        "$k wait quota/web --for=jsonpath={.status.hard.cpu}; $k scale deploy/web --replicas=1",
    ),
    "claim-template": Case(
        "LimitRangeDenied",
        [
            new(
                "v1",
                "LimitRange",
                limits=[{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}],
            ),
            workload("StatefulSet", replicas=0, volumeClaimTemplates=[pvc()]),
        ],
        "s/9Gi/9Mi/",
        "$k scale sts/web --replicas=1",
    ),
    "storage-class": Case(
        "StorageClassNotFound",
        [workload("StatefulSet", volumeClaimTemplates=[pvc(storageClassName="fast")])],
    ),
    "selector": Case("SelectorMatchesNothing", [pod(), service("webb")]),
    "target-port": Case("WrongTargetPort", [pod(), service(target="htp")], "s/: htp$/: 8080/"),
    "no-replicas": Case("NoReplicas", [workload("Deployment", replicas=0), service()]),
    "ingress-port": Case("ServicePortNotFound", [pod(), service(), ingress(81)], "s/: 81$/: 80/"),
    "ingress-class": Case(
        "IngressClassNotFound",
        [pod(), service(), ingress(ingressClassName="typo")],
        "s/typo/pybernetes/",
    ),
    "policy": Case(
        "NetworkPolicyDenies", [pod(), service(), policy("Ingress", port=80)], "s/: 80$/: 8080/"
    ),
    "dns": Case("NetworkPolicyBlocksDNS", [pod(), policy("Egress", port=53)], "s/TCP/UDP/"),
    "hpa-target": Case(
        "ScaleTargetNotFound", [workload("Deployment", replicas=0), hpa("typo")], "s/typo/web/"
    ),
    "hpa-request": Case("MissingResourceRequest", [deployment(), hpa("web")]),
    "finalizer": Case(
        "StuckFinalizer",
        [pod(), service() | {"metadata": {"name": "web", "finalizers": ["example.com/hold"]}}],
        prepare="$k delete svc/web --wait=false",
        step=1,
    ),
    "undo": Case(
        "ProgressDeadlineExceeded",
        [deployment()],
        prepare="""$k rollout status deploy/web; $k patch deploy/web -p 'spec: {
            progressDeadlineSeconds: 1, template: {spec: {initContainers: [
            {name: slow, image: shell:1, command: [sleep, infinity]}]}}}'""",
        step=1,
    ),
    "cordon": Case(
        "Unschedulable",
        [workload("Deployment", replicas=0)],
        prepare="$k cordon node-1; $k scale deploy/web --replicas=1",
    ),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A cluster that is not kubectl's current one, in a directory that needs quoting."""
    directory = tmp_path_factory.mktemp("advice")
    (directory / "editor").write_text('sed -i.old -e "$EDIT" "$1" && ! cmp -s "$1" "$1.old"')
    with own_network(), pytest.MonkeyPatch.context() as patch:
        run("ip", "link", "set", "lo", "up")
        with running(LocalCluster(directory / "it's mine")) as cluster:
            patch.setenv("KUBECONFIG", os.devnull)
            patch.setenv("KUBE_EDITOR", f"sh {directory}/editor")
            patch.delenv("SUDO_USER", raising=False)
            patch.setenv("TMPDIR", str(directory))
            yield cluster


def command_of(step: str) -> str:
    return re.search(r": ((kubectl|\S*pybernetes|sh|echo) .*)", step)[1]


def findings(cluster, namespace: str) -> list[dict]:
    return report(f"--data-dir={cluster.data_dir}", "-n", namespace, "web")["findings"]


def follow_advice(cluster, namespace: str, case: Case) -> str:
    """Create a fault, and run the command of its one finding; return the output."""
    items = [new("v1", "Namespace", namespace), *case.objects]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    cluster.kubectl("-n", namespace, "create", "--validate=false", "-f-", stdin=manifest)
    if case.prepare:
        run("sh", "-ec", case.prepare, env=cluster.environment | {"k": f"kubectl -n {namespace}"})
    [finding] = until(
        lambda: [x for x in findings(cluster, namespace) if x["reason"] == case.reason]
    )
    return run(
        "sh",
        "-c",
        command_of([finding["next"], *finding["alternatives"]][case.step]),
        env=os.environ | {"EDIT": case.edit},
    )


@pytest.mark.parametrize("name", CASES)
def test_the_advised_command_removes_the_fault(cluster, name):
    follow_advice(cluster, name, CASES[name])
    until(lambda: [each["reason"] for each in findings(cluster, name)], [])


@pytest.mark.parametrize(
    ("reason", "objects", "clue"),
    [
        (
            "ContainerFailed",
            [pod({"command": ["cat", "/absent"]}, restartPolicy="Never")],
            "/absent",
        ),
        ("ServiceNotFound", [ingress(82), service() | {"metadata": {"name": "webb"}}], "webb"),
        ("SelectorMatchesNothing", [pod(), service("shop")], "app=web"),
        (
            "ProgressDeadlineExceeded",
            [workload("Deployment", (), {"initContainers": [SIDECAR]}, progressDeadlineSeconds=1)],
            "1 unavailable",
        ),
    ],
)
def test_an_advised_command_that_only_reads_shows_a_clue(cluster, reason, objects, clue):
    assert clue in follow_advice(cluster, reason.lower(), Case(reason, objects))
