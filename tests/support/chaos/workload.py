"""The workloads of a chaos run: the guestbook, a pod that is never ready, and witness containers.

Witnesses are the containers of a StatefulSet and of Jobs. They lock files in a directory of the
host, so the kernel's locks, not the cluster's status, show which of them run, and whether one runs
twice.
"""

import copy
import os
from pathlib import Path

import yaml

from pybernetes.contracts import auto_rollback
from pybernetes.machinery.resource import Json
from tests.support.paths import ROOT
from tests.support.python_image import IMAGE

GUESTBOOK = ROOT / "examples" / "guestbook.yaml"
NEVER_READY = "never-ready"
"""The name of a Deployment behind the guestbook's Service, and the version that it reports."""
STATEFULSET = "members"
FORCE_DELETED = f"{STATEFULSET}-0"
"""The pod that the load force-deletes from a failed node. The other one is left Terminating."""
RELEASED = "released"
"""The name of a Deployment that gets only bad releases, each applied twice as GitOps tools do."""
MIGRATION = "migration"
JOB_INDEXES = 6

WITNESS = """
import fcntl, glob, os, signal, sys, time

def report(event, subject):
    with open("/witness/events", "a") as events:
        events.write(event + " " + subject + "\\n")

def is_held(path):
    with open(path) as file:
        try:
            os.lockf(file.fileno(), os.F_TEST, 0)
        except OSError:
            return True
    return False

def claim_ordinal(name, uid):
    prefix = "/witness/ordinal." + name + "."
    file = open(prefix + uid, "a+")
    fcntl.lockf(file, fcntl.LOCK_EX)
    for path in glob.glob(prefix + "*"):
        if path != file.name and is_held(path):
            report("ordinal-twice", " ".join((name, uid, path.removeprefix(prefix))))
    return file

held = [open("/witness/container." + os.environ["POD_UID"], "a")]
try:
    fcntl.lockf(held[0], fcntl.LOCK_EX | fcntl.LOCK_NB)
except OSError:
    report("container-twice", os.environ["POD_UID"])
if sys.argv[1] == "task":
    report("task", os.environ["POD_UID"])
    time.sleep(0.3)
elif sys.argv[1] == "migration":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    report("task", os.environ["POD_UID"])
    time.sleep(3600)
else:
    held.append(claim_ordinal(os.environ["POD_NAME"], os.environ["POD_UID"]))
    signal.signal(signal.SIGTERM, lambda *_: (time.sleep(1), sys.exit(0)))
    time.sleep(3600)
"""


def manifests(witness: Path) -> list[Json]:
    """Return all objects except the Jobs."""
    guestbook: list[Json] = list(yaml.safe_load_all(GUESTBOOK.read_text()))
    web = next(each for each in guestbook if each["kind"] == "Deployment")
    members = {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": STATEFULSET},
        "spec": {
            "replicas": 2,
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": {"app": STATEFULSET}},
            "template": _template(witness, STATEFULSET, "Always"),
        },
    }
    return [*guestbook, _never_ready(web), members, _released()]


def bad_release(released: Json) -> Json:
    """Return the conditional patch of the next apply; its pods never become ready."""
    count = applies(released) + 1
    version = released["metadata"]["resourceVersion"]
    template = {
        "metadata": {"annotations": {"release": str((count + 1) // 2)}},
        "spec": {"readinessGates": [{"conditionType": "example.com/never"}]},
    }
    metadata = {"resourceVersion": version, "annotations": {"applies": str(count)}}
    return {"metadata": metadata, "spec": {"template": template}}


def applies(released: Json) -> int:
    """Return how many times a bad release was applied."""
    return int(released["metadata"]["annotations"].get("applies", 0))


def release_of(released: Json) -> str:
    """Return the number of the bad release in the spec; "" for the good one."""
    return str(released["spec"]["template"]["metadata"].get("annotations", {}).get("release", ""))


def _released() -> Json:
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", "sleep 3600"]}
    spec = {
        "replicas": 1,
        "progressDeadlineSeconds": 1,
        "revisionHistoryLimit": 0,
        "selector": {"matchLabels": {"app": RELEASED}},
        "template": {
            "metadata": {"labels": {"app": RELEASED}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
        },
    }
    metadata = {"name": RELEASED, "annotations": {auto_rollback.ENABLED: "true"}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def job(name: str, witness: Path) -> Json:
    """Return an Indexed Job that replaces a pod only once it has failed."""
    spec = {
        "completionMode": "Indexed",
        "completions": JOB_INDEXES,
        "parallelism": 3,
        "podReplacementPolicy": "Failed",
        "backoffLimitPerIndex": 1_000,
        "template": _template(witness, "task", "Never"),
    }
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def migration(name: str, witness: Path) -> Json:
    """Return a pod that must not restart, and never finishes its work."""
    template = _template(witness, MIGRATION, "Never")
    return {**template, "metadata": template["metadata"] | {"name": name}}


def _never_ready(web: Json) -> Json:
    copied = copy.deepcopy(web)
    copied["metadata"] = {"name": NEVER_READY}
    spec = copied["spec"]
    spec["replicas"] = 1
    spec["selector"] = {"matchLabels": {"role": NEVER_READY}}
    spec["template"]["metadata"]["labels"]["role"] = NEVER_READY
    (container,) = spec["template"]["spec"]["containers"]
    container["env"] = [
        *(each for each in container["env"] if each["name"] != "VERSION"),
        {"name": "VERSION", "value": NEVER_READY},
        {"name": "BROKEN", "value": "yes"},
    ]
    return copied


def _template(witness: Path, role: str, restart_policy: str) -> Json:
    container = {
        "name": "witness",
        "image": IMAGE,
        "command": ["python3", "-S", "-c", WITNESS, role],
        "env": [
            {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}
            for name, path in (("POD_UID", "metadata.uid"), ("POD_NAME", "metadata.name"))
        ],
        "volumeMounts": [{"name": "witness", "mountPath": "/witness"}],
    }
    spec = {
        "restartPolicy": restart_policy,
        "terminationGracePeriodSeconds": 5,
        "containers": [container],
        "volumes": [{"name": "witness", "hostPath": {"path": str(witness)}}],
    }
    return {"metadata": {"labels": {"app": role}}, "spec": spec}


def witnessed(witness: Path) -> list[tuple[str, str]]:
    """Return the events that the witnesses have reported."""
    events = witness / "events"
    lines = events.read_text().splitlines() if events.exists() else []
    return [line.partition(" ")[::2] for line in lines]


def running_containers(witness: Path) -> set[str]:
    """Return the pod UIDs of the running witness containers."""
    containers = set()
    for path in witness.glob("container.*"):
        with path.open("rb") as file:
            try:
                os.lockf(file.fileno(), os.F_TEST, 0)
            except BlockingIOError, PermissionError:
                containers.add(path.suffix[1:])
    return containers
