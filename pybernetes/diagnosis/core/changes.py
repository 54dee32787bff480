"""Builds the advice of `pybernetes why` whose commands replace or delete pods and other objects.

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
from .steps import CONTAINERS, ROLLS_PODS, Step, Steps, kubectl_command

_DROP_JOB_SELECTOR: Final = (
    "selector: null, template: {metadata: {labels:"
    " {controller-uid: null, batch.kubernetes.io/controller-uid: null}}}"
)
"""A patch that removes the fields that the API server generates, and refuses in a new Job."""


def edit_pod_spec(inquiry: Inquiry, obj: Any, advice: str) -> Steps:
    """Return the advice, with a command that changes a pod or a workload's pod template.

    The command edits the top-level workload. If that alone would not replace the broken pod, the
    command also deletes the object directly below that workload.
    """
    # The top-level workload comes first, as in [Deployment, ReplicaSet, Pod].
    lineage = [*managers.template_owners(inquiry.snapshot, Ref.of(obj)), Ref.of(obj)]
    ref, *descendants = lineage
    workload = inquiry.snapshot.find(ref)
    if isinstance(workload, Pod | Job):
        return recreate(workload, advice)
    field = ("spec", "jobTemplate") if isinstance(workload, CronJob) else CONTAINERS
    command = kubectl_command("edit", ref)
    rolls_out = _rolls_out_changes(workload)
    harms = [ROLLS_PODS.format(kind=ref.kind)] if rolls_out else []
    # The rollout of a StatefulSet waits for the broken pod to become ready.
    keeps_broken_pod = not rolls_out or isinstance(workload, StatefulSet)
    if isinstance(workload, Deployment) and workload.spec.paused:
        advice += ", and resume the rollout"
        command += f" && {kubectl_command('rollout resume', ref)}"
    elif descendants and keeps_broken_pod:
        child = descendants[0]
        command += f" && {kubectl_command('delete', child, '--ignore-not-found')}"
        harms.insert(0, _deletion_harm(child))
    return (Step(advice, command, target=ref, field=field, harm=" and ".join(harms)),)


def _rolls_out_changes(workload: Any) -> bool:
    """Return whether a workload replaces its pods when its template changes."""
    if isinstance(workload, DaemonSet | StatefulSet):
        return workload.spec.update_strategy.type != "OnDelete"
    return isinstance(workload, Deployment)


def recreate(obj: Any, advice: str) -> Steps:
    """Return the advice, with a command that replaces a Pod, Job or StatefulSet by an edited copy.

    The command saves the object to a temporary file, opens an editor, and runs `kubectl replace`.
    The file is kept, and `sh -x` prints its name, in case the API server rejects the copy.
    """
    ref = Ref.of(obj)
    spec_patch = ""
    flags = ""
    field = CONTAINERS
    harm = f"{_deletion_harm(ref)}, and creates it again"
    if isinstance(obj, StatefulSet):
        field = ("spec", "volumeClaimTemplates")
        flags = " --cascade=orphan"
        harm += "; its pods keep running"
    elif isinstance(obj, Pod):
        field = ("spec", "containers")
        harm = f"{harm}, without anything that it owns"
        spec_patch = "ephemeralContainers: null" if obj.spec.ephemeral_containers else ""
        if any(volume.empty_dir or volume.ephemeral for volume in obj.spec.volumes):
            harm += " or has in ephemeral volumes"
    elif not obj.spec.manual_selector:  # a Job
        spec_patch = _DROP_JOB_SELECTOR
    # A client-side dry run of the patch prints the object without the fields that a new object must
    # not have.
    if spec_patch:
        print_object = (
            f'{kubectl_command("patch", ref)} --dry-run=client -p "spec: {{{spec_patch}}}"'
        )
    else:
        print_object = kubectl_command("get", ref)
    script = (
        "f=$(mktemp)",
        f'{print_object} -o yaml >"$f"',
        '${KUBE_EDITOR:-${EDITOR:-vi}} "$f"',
        f'kubectl replace --force{flags} -f "$f"',
    )
    command = shlex.join(("sh", "-exc", "; ".join(script)))
    return (Step(advice, command, target=ref, field=field, harm=harm),)


def retry_rollout(workload: Any) -> Steps:
    """Return the step that rolls out a rejected template again."""
    ref = Ref.of(workload)
    verbs = ("resume", "restart") if getattr(workload.spec, "paused", False) else ("restart",)
    command = " && ".join(kubectl_command(f"rollout {verb}", ref) for verb in verbs)
    harm = ROLLS_PODS.format(kind=ref.kind)
    return (Step("Try it again now", command, target=ref, field=CONTAINERS, harm=harm),)


def delete(ref: Ref, advice: str) -> Steps:
    """Return the advice, with a command that deletes an object."""
    return (Step(advice, kubectl_command("delete", ref), harm=_deletion_harm(ref)),)


def remove_finalizer(ref: Ref, index: int, name: str) -> Steps:
    """Return the step that removes a finalizer, as the last resort for a stuck deletion.

    The step names no target, because no controller can add a finalizer to a terminating object.
    """
    path = f"/metadata/finalizers/{index}"
    patch = [{"op": "test", "path": path, "value": name}, {"op": "remove", "path": path}]
    command = kubectl_command(
        "patch", ref, "--type=json", "-p", json.dumps(patch, separators=(",", ":"))
    )
    advice = "Only if that controller is gone for good, remove the finalizer"
    return (Step(advice, command, harm=f"deletes {ref.title} without its cleanup"),)


def _deletion_harm(ref: Ref) -> str:
    dependents = {"Job": " with its pods", "PersistentVolumeClaim": " with its data"}
    return f"deletes {ref.title}{dependents.get(ref.kind, '')}"
