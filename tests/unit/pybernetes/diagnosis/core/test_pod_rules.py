"""Pod diagnoses from status and events, and similar healthy pods that must get no finding."""

import pytest

from pybernetes.diagnosis.core.findings import LogRequest
from pybernetes.machinery.diagnosed_messages import (
    LOCAL_IMAGE_IGNORED,
    USE_LOCAL_IMAGE,
    format_local_image_ignored,
)
from pybernetes.machinery.host_restrictions import APPARMOR, Restriction, format_waiting
from tests.support.scenes import Scene, ago, brief, condition, crashing, exited, running, waiting

PROBE = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 2, "failureThreshold": 3}
NO_CPU = "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 Insufficient cpu."
PREEMPTION = " no new claims to deallocate, preemption: 0/3 nodes are available: 3 No victims."


@pytest.mark.parametrize(
    ("status", "previous"),
    [
        (crashing(), False),
        ({"state": exited(1), "lastState": exited(1, age=30), "restartCount": 3}, False),
        ({"state": running(1), "lastState": exited(1), "restartCount": 3, "ready": True}, True),
    ],
)
def test_a_crash_loop_is_the_same_finding_in_each_of_its_phases(status, previous):
    scene = Scene()
    scene.event(scene.pod("web", status), "BackOff", "Back-off restarting failed container")
    [finding] = scene.everything()
    assert brief([finding]) == ["error CrashLoopBackOff Pod/web"]
    assert finding.summary == 'Container "main" keeps exiting with code 1.'
    assert finding.evidence == ("It has restarted 3 times.",)
    assert finding.wants_log == LogRequest("shop", "web", "main", previous)
    assert finding.next.endswith("kubectl -n shop logs pod/web -c main" + " --previous" * previous)


@pytest.mark.parametrize(
    ("status", "has_backed_off"),
    [
        ({"state": running(12), "lastState": exited(1), "restartCount": 5, "ready": True}, True),
        ({"state": running(1), "lastState": exited(1), "restartCount": 1, "ready": True}, False),
        ({"state": running(1), "lastState": exited(137), "restartCount": 4, "ready": True}, False),
        ({"state": exited(1)}, False),
        ({"state": running(60), "lastState": exited(137, "OOMKilled"), "restartCount": 1}, False),
    ],
    ids=["recovered", "restarted once", "node restarts", "first exit", "recovered from OOM"],
)
def test_restarts_that_are_not_a_crash_loop_are_not_reported(status, has_backed_off):
    scene = Scene()
    pod = scene.pod("web", status)
    if has_backed_off:
        scene.event(pod, "BackOff", "Back-off restarting failed container")
    assert scene.everything() == []


@pytest.mark.parametrize(
    ("status", "container", "reason", "summary"),
    [
        (crashing(0, "Completed"), {}, "CrashLoopBackOff", "keeps exiting with code 0."),
        (crashing(139), {}, "CrashLoopBackOff", "keeps exiting with code 139 (signal SIGSEGV)."),
        (
            crashing(137, "OOMKilled"),
            {"resources": {"limits": {"memory": "32Mi"}}},
            "OOMKilled",
            "was OOM-killed; its memory limit is 32Mi.",
        ),
        (crashing(137, "OOMKilled"), {}, "OOMKilled", "was OOM-killed; it has no memory limit."),
        (crashing(128, "StartError"), {}, "RunContainerError", "cannot start."),
        (
            {"state": waiting("RunContainerError", "no file")},
            {},
            "RunContainerError",
            "cannot start.",
        ),
        (
            {"state": waiting("ErrImagePull", "404")},
            {},
            "ImagePullBackOff",
            'cannot pull image "web:1".',
        ),
        (
            {"state": waiting("ImagePullBackOff", "404")},
            {},
            "ImagePullBackOff",
            'cannot pull image "web:1".',
        ),
    ],
)
def test_the_summary_explains_why_a_container_is_not_running(status, container, reason, summary):
    scene = Scene()
    scene.pod("web", status, container=container)
    assert [(item.reason, item.summary) for item in scene.everything()] == [
        (reason, f'Container "main" {summary}')
    ]


@pytest.mark.parametrize(
    "message", ["toomanyrequests: pull quota exceeded", "unexpected status: 429 Too Many Requests"]
)
def test_a_rate_limit_is_named_and_a_login_is_advised(message):
    scene = Scene()
    scene.pod("web", {"state": waiting("ErrImagePull", message)})
    [finding] = scene.everything()
    assert finding.summary.endswith("the registry's rate limit is reached (429).")
    assert "pybernetes up --docker-login" in finding.steps[-1]


def test_the_mirrors_that_failed_are_named():
    message = "mirror a:5000: 503: busy; mirror b/v2/hub: timeout; registry docker.io: timeout"
    scene = Scene()
    scene.pod("web", {"state": waiting("ErrImagePull", message)})
    [finding] = scene.everything()
    assert finding.next == "Check the mirror a:5000 and b/v2/hub, and its login."


def test_an_image_whose_registry_cannot_be_reached_can_be_built_or_loaded():
    scene = Scene()
    message = "docker.io: Cannot connect to host registry-1.docker.io:443"
    scene.pod("web", {"state": waiting("ErrImagePull", message)})
    [finding] = scene.everything()
    assert finding.summary.endswith("its registry cannot be reached.")
    commands = [step.rpartition(": ")[2] for step in finding.steps[:2]]
    assert commands == ["pybernetes build -t web:1 .", "pybernetes load web:1"]


@pytest.mark.parametrize(("image", "is_current"), [("web:1", True), ("web:0", False)])
def test_a_failed_pull_of_an_image_that_the_node_has_names_both_fixes(image, is_current):
    scene = Scene()
    pod = scene.pod("web", {"state": waiting("ErrImagePull", "404")})
    scene.event(pod, LOCAL_IMAGE_IGNORED, format_local_image_ignored(image))
    [finding] = scene.everything()
    assert finding.summary.endswith("which its node has.") == is_current
    assert (USE_LOCAL_IMAGE in finding.next) == is_current


@pytest.mark.parametrize("reported", [APPARMOR, APPARMOR._replace(fix="sudo reboot")])
def test_a_restriction_of_the_host_is_reported_with_this_releases_fix(reported):
    scene = Scene()
    scene.pod(
        "web", {"state": waiting("CreateContainerError", format_waiting("volumes", reported))}
    )
    [finding] = scene.everything()
    assert finding.summary == f'Container "main" cannot start on its node: {APPARMOR.cause}.'
    assert finding.next == f"Lift the restriction on the node's host: {APPARMOR.fix}"


@pytest.mark.parametrize(
    "message",
    [
        format_waiting("volumes", Restriction("it is broken", "sudo reboot")),
        f'exec: "{format_waiting("volumes", APPARMOR)}',
    ],
)
def test_text_from_a_pod_is_not_mistaken_for_a_host_restriction(message):
    scene = Scene()
    scene.pod("web", {"state": waiting("CreateContainerError", message)})
    [finding] = scene.everything()
    assert "sudo" not in finding.next


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ('configmap "a" not found', "ConfigMapNotFound Pod/web ConfigMap/a"),
        (
            'MountVolume.SetUp failed for volume "v" : secret "a" not found',
            "SecretNotFound Pod/web Secret/a",
        ),
        ("couldn't find key k in Secret shop/a", "SecretKeyNotFound Pod/web Secret/a"),
        (
            'MountVolume.SetUp failed for volume "v" :'
            " configmap references non-existent config key: k",
            "ConfigMapKeyNotFound Pod/web ConfigMap/files",
        ),
        ('MountVolume.SetUp failed for volume "v" : it is not a directory', "FailedMount Pod/web"),
    ],
)
def test_missing_configuration_is_the_root_cause_after_a_grace_period(message, expected):
    scene = Scene()
    source = {"configMap": {"name": "files", "items": [{"key": "k"}]}}
    volumes = [{"name": "v", "projected": {"sources": [source]}}]
    scene.pod(
        "web", {"state": waiting("ContainerCreating", message)}, spec={"volumes": volumes}, age=1
    )
    assert scene.everything() == []
    assert brief(scene.everything(later=5)) == [f"error {expected}"]


def test_a_name_that_looks_like_an_option_is_not_put_into_a_command():
    scene = Scene()
    scene.pod("web", {"state": waiting("ContainerCreating", 'secret "--server=x" not found')})
    assert scene.everything()[0].next == "Correct the reference, which is not a valid name."


def with_init(scene, status, age=3600):
    return scene.pod(
        "web",
        {"state": waiting("PodInitializing")},
        spec={"initContainers": [{"name": "migrate"}]},
        pod_status={"phase": "Pending", "initContainerStatuses": [{"name": "migrate", **status}]},
        age=age,
    )


def test_a_crashing_init_container_is_reported():
    scene = Scene()
    with_init(scene, crashing(3))
    [finding] = scene.everything()
    assert finding.summary == 'Init container "migrate" keeps exiting with code 3.'


def test_an_init_container_that_succeeded_after_failures_is_not_reported():
    scene = Scene()
    with_init(
        scene, {"state": exited(0), "lastState": exited(1), "restartCount": 3, "ready": True}, 9
    )
    assert scene.everything() == []


def test_a_running_init_container_is_reported_only_after_minutes():
    scene = Scene()
    pod = with_init(scene, {"state": running(20)}, age=20)
    assert scene.everything() == []
    assert [(item.reason, item.summary) for item in scene.explain(pod)] == [
        ("Waiting", 'Init container "migrate" has not finished yet.')
    ]
    assert brief(scene.everything(later=300)) == ["warning StuckStarting Pod/web"]


def test_a_readiness_probe_is_reported_after_its_delay_and_a_grace_period():
    scene = Scene()
    probe = PROBE | {"initialDelaySeconds": 20}
    pod = scene.pod("web", {"state": running(25)}, container={"readinessProbe": probe}, age=25)
    scene.event(pod, "Unhealthy", "Readiness probe failed: 503", first=5)
    assert scene.everything() == []
    assert brief(scene.explain(pod)) == ["warning ReadinessProbeFailed Pod/web"]
    [finding] = scene.everything(later=5)
    assert finding.severity == "error"
    assert finding.evidence == ("Probe: GET /healthz on port 8080", "Readiness probe failed: 503")


def test_a_slow_start_within_the_startup_probe_is_not_reported():
    scene = Scene()
    container = {"startupProbe": PROBE | {"failureThreshold": 600}, "readinessProbe": PROBE}
    pod = scene.pod("web", {"state": running(900), "started": False}, container=container)
    scene.event(pod, "Unhealthy", "Startup probe failed: refused")
    assert scene.everything() == []
    assert scene.explain(pod)[0].summary == 'Container "main" has not passed its startup probe yet.'


@pytest.mark.parametrize("kind", ["Liveness", "Startup"])
def test_a_probe_that_kills_a_container_is_the_cause_of_its_crash_loop(kind):
    scene = Scene()
    pod = scene.pod("web", crashing(137, lasted=6), container={f"{kind.lower()}Probe": PROBE})
    scene.event(pod, "Unhealthy", f"{kind} probe failed: 500")
    assert brief(scene.everything()) == [f"error {kind}ProbeFailed Pod/web"]


def test_a_container_that_exits_before_its_probe_could_kill_it_is_a_crash_loop():
    scene = Scene()
    pod = scene.pod("web", crashing(1, lasted=1), container={"livenessProbe": PROBE})
    scene.event(pod, "Unhealthy", "Liveness probe failed: refused")
    assert brief(scene.everything()) == ["error CrashLoopBackOff Pod/web"]


def test_without_events_a_probe_is_only_a_possible_cause():
    scene = Scene("Event")
    scene.pod("web", crashing(137, lasted=6), container={"livenessProbe": PROBE})
    [finding] = scene.everything()
    assert (finding.reason, finding.evidence[1]) == (
        "CrashLoopBackOff",
        "It may have been killed for failing its probe: GET /healthz on port 8080",
    )


@pytest.mark.parametrize(("first", "expected"), [(5, ["LivenessProbeFailed"]), (900, [])])
def test_liveness_failures_of_a_running_container_count_only_if_consecutive(first, expected):
    scene = Scene()
    pod = scene.pod("web", container={"livenessProbe": PROBE})
    scene.event(pod, "Unhealthy", "Liveness probe failed: 500", first=first)
    assert [each.reason for each in scene.everything()] == expected


def test_old_events_of_a_recovered_pod_are_ignored():
    scene = Scene()
    pod = scene.pod("web", container={"readinessProbe": PROBE, "livenessProbe": PROBE})
    scene.event(pod, "Unhealthy", "Liveness probe failed: 500", first=304, last=300)
    for reason in ("FailedScheduling", "FailedMount", "FailedCreatePodSandBox", "BackOff"):
        scene.event(pod, reason, "long ago")
    assert scene.everything() == scene.explain(pod) == []


@pytest.mark.core
def test_unschedulable_pods_are_one_finding_although_their_counts_differ():
    scene = Scene()
    _, owner = scene.deployment("web", 2)
    for name, message in ("web-a", NO_CPU + PREEMPTION), ("web-b", NO_CPU.replace("2 ", "7 ")):
        scene.pending(
            name, condition("PodScheduled", "False", "Unschedulable", message), owner=owner
        )
    [finding] = scene.everything()
    assert (
        finding.summary == 'A pod of Deployment "web" cannot be scheduled:'
        " Insufficient cpu, node(s) had untolerated taint(s)."
    )
    assert (finding.count, finding.evidence) == (2, (NO_CPU + PREEMPTION,))


def test_a_pod_waiting_for_a_terminating_replica_is_not_reported():
    scene = Scene()
    _, owner = scene.deployment("web")
    scene.pod("web-old", owner=owner, meta={"deletionTimestamp": ago(-10)})
    scene.pending(
        "web-new", condition("PodScheduled", "False", message=NO_CPU, age=20), owner=owner
    )
    assert scene.everything() == []


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"schedulingGates": [{"name": "a.io/b"}]}, ["warning SchedulingGated Pod/web"]),
        ({"schedulerName": "other"}, ["error NotScheduled Pod/web"]),
        ({"schedulerName": "default-scheduler"}, []),
    ],
)
def test_a_gated_pod_or_one_with_an_absent_scheduler_is_reported(spec, expected):
    scene = Scene()
    scene.pending("web", spec=spec, age=15)
    assert brief(scene.everything()) == expected


def test_a_sandbox_failure_is_taken_from_events():
    scene = Scene()
    pod = scene.pod("web", {"state": waiting("ContainerCreating")}, pod_status={"phase": "Pending"})
    scene.event(pod, "FailedCreatePodSandBox", "(combined from similar events): no addresses")
    assert [(item.reason, item.evidence) for item in scene.everything()] == [
        ("FailedCreatePodSandBox", ("no addresses",))
    ]


def test_an_unmet_readiness_gate_is_reported():
    scene = Scene()
    gate = condition("Ready", "False", "ReadinessGatesNotReady", "gate a.io/b does not exist")
    scene.pod("web", pod_status={"conditions": [gate]})
    assert brief(scene.everything()) == ["warning ReadinessGatesNotReady Pod/web"]


def test_failed_bare_pods_are_reported_and_succeeded_ones_are_not():
    scene = Scene()
    scene.pod("a", {"state": exited(137)}, pod_status={"phase": "Failed", "reason": "Evicted"})
    scene.pod("b", {"state": exited(6)}, pod_status={"phase": "Failed"})
    scene.pod("c", {"state": exited(0)}, pod_status={"phase": "Succeeded"})
    assert [(item.reason, item.summary) for item in scene.everything()] == [
        ("Evicted", 'Pod "a" was evicted.'),
        ("ContainerFailed", 'Container "main" exited with code 6.'),
    ]


@pytest.mark.parametrize(("available", "age", "count"), [(1, 5, 0), (0, 900, 0), (0, 5, 1)])
def test_an_evicted_replica_is_reported_only_until_it_is_replaced(available, age, count):
    scene = Scene()
    _, owner = scene.deployment("web", 1, available)
    evicted = {"phase": "Failed", "reason": "Evicted"}
    pod = scene.pod("web-a", {"state": exited(137)}, pod_status=evicted, owner=owner, age=age)
    chain = "Deployment/web ReplicaSet/web-1 Pod/web-a"
    assert brief(scene.everything()) == [f"warning Evicted {chain}"] * count
    assert brief(scene.explain(pod)) == ["error Evicted Pod/web-a"]
