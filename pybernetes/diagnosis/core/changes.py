"""Steps that replace or delete pods and other objects.

`kubectl edit` alone changes the pods of only some workloads: pods and Jobs are immutable, and
several controllers keep the pods that they have.
"""

import json
import shlex
from typing import Any, Final

from pybernetes.api.apps_v1 import DaemonSet, Deployment, StatefulSet
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import Pod

from . import managers
from .findings import Ref
from .inquiry import Inquiry
from .steps import CONTAINERS, ROLLS_PODS, Step, Steps, about

_JOB_SELECTOR: Final = (
    "selector: null, template: {metadata: {labels:"
    " {controller-uid: null, batch.kubernetes.io/controller-uid: null}}}"
)
"""Removes the fields that the API server generates, and refuses in a new Job."""


def step(inquiry: Inquiry, obj: Any, advice: str) -> Steps:
    """Return the advice, with a command that changes a pod or a workload's pod template."""
    ref, *below = (*managers.template_owners(inquiry.snapshot, Ref.of(obj)), Ref.of(obj))
    top = inquiry.snapshot.find(ref)
    if isinstance(top, Pod | Job):
        return recreate(top, advice)
    field = ("spec", "jobTemplate") if isinstance(top, CronJob) else CONTAINERS
    command = about("edit", ref)
    harm = ""
    strategy = top.spec.update_strategy.type if isinstance(top, DaemonSet | StatefulSet) else None
    if isinstance(top, Deployment) or strategy not in (None, "OnDelete"):
        harm = ROLLS_PODS.format(kind=ref.kind)
    if isinstance(top, Deployment) and top.spec.paused:
        advice += ", and resume the rollout"
        command += f" && {about('rollout resume', ref)}"
    elif below and (not harm or isinstance(top, StatefulSet)):  # which waits for a broken pod
        command += f" && {about('delete', below[0], '--ignore-not-found')}"
        harm = " and ".join(filter(None, (_deletes(below[0]), harm)))
    return (Step(advice, command, ref, field, harm),)


def recreate(obj: Any, advice: str) -> Steps:
    """Return the advice, with a command that replaces an object by an edited copy.

    `sh -x` prints the name of the copy, which remains in case the API server rejects it.
    """
    ref = Ref.of(obj)
    unset = ""
    flags = ""
    field = CONTAINERS
    harm = f"{_deletes(ref)}, and creates it again"
    if isinstance(obj, StatefulSet):
        field = ("spec", "volumeClaimTemplates")
        flags = " --cascade=orphan"
        harm += "; its pods keep running"
    elif isinstance(obj, Pod):
        field = ("spec", "containers")
        harm = f"{harm}, without anything that it owns"
        unset = "ephemeralContainers: null" if obj.spec.ephemeral_containers else ""
        if any(each.empty_dir or each.ephemeral for each in obj.spec.volumes):
            harm += " or has in ephemeral volumes"
    elif not obj.spec.manual_selector:
        unset = _JOB_SELECTOR
    patch = f'{about("patch", ref)} --dry-run=client -p "spec: {{{unset}}}"'
    script = (
        "f=$(mktemp)",
        f'{patch if unset else about("get", ref)} -o yaml >"$f"',
        '${KUBE_EDITOR:-${EDITOR:-vi}} "$f"',
        f'kubectl replace --force{flags} -f "$f"',
    )
    return (Step(advice, shlex.join(("sh", "-exc", "; ".join(script))), ref, field, harm),)


def retry(workload: Any) -> Steps:
    """Return the step that rolls out a rejected template again."""
    ref = Ref.of(workload)
    verbs = ("resume", "restart") if getattr(workload.spec, "paused", False) else ("restart",)
    command = " && ".join(about(f"rollout {each}", ref) for each in verbs)
    return (Step("Try it again now", command, ref, CONTAINERS, ROLLS_PODS.format(kind=ref.kind)),)


def delete(ref: Ref, advice: str) -> Steps:
    """Return the advice, with a command that deletes an object."""
    return (Step(advice, about("delete", ref), harm=_deletes(ref)),)


def remove_finalizer(ref: Ref, index: int, name: str) -> Steps:
    """Return the last resort for a stuck deletion. No controller can add the finalizer again."""
    path = f"/metadata/finalizers/{index}"
    patch = [{"op": "test", "path": path, "value": name}, {"op": "remove", "path": path}]
    command = about("patch", ref, "--type=json", "-p", json.dumps(patch, separators=(",", ":")))
    advice = "Only if that controller is gone for good, remove the finalizer"
    return (Step(advice, command, harm=f"deletes {ref.title} without its cleanup"),)


def _deletes(ref: Ref) -> str:
    return f"deletes {ref.title}" + (" with its pods" if ref.kind == "Job" else "")
