"""Commands that change a pod's spec and make the change take effect.

`kubectl edit` alone does that only for some workloads: pods and Jobs are immutable, and several
controllers keep the pods that they have.
"""

import shlex
from typing import Any, Final

from pybernetes.api.apps_v1 import DaemonSet, Deployment
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import names

from .findings import Ref, kubectl
from .inquiry import Inquiry
from .snapshot import BY_KIND, controller_reference

_JOB_SELECTOR: Final = (
    "selector: null, template: {metadata: {labels:"
    " {controller-uid: null, batch.kubernetes.io/controller-uid: null}}}"
)
"""Removes the fields that the API server generates, and refuses in a new Job."""


def step(inquiry: Inquiry, obj: Any, advice: str) -> str:
    """Return the advice, with a command that changes a pod or a workload's pod template."""
    ref, *below = (*inquiry.owners(obj), Ref.of(obj))
    top = inquiry.snapshot.find(ref)
    if owner := controller_reference(top):  # it would undo a change
        resource = f"{owner.kind.lower()}.{owner.api_version.rpartition('/')[0]}"
        manager = Ref(resource, owner.kind, ref.namespace, owner.name)
        advice = f"{advice}. {manager.title} manages it"
        if (owner.api_version, owner.kind) in BY_KIND or names.dns1123_subdomain(resource):
            return f"{advice}."  # a static pod's Node, or a workload that the caller cannot read
        return f"{advice}: {kubectl('edit', manager)}"
    if isinstance(top, Pod | Job):
        return recreate(top, advice)
    edit = kubectl("edit", ref)
    if isinstance(top, Deployment):
        resume = f"{advice}, and resume the rollout: {edit} && {kubectl('rollout resume', ref)}"
        return resume if top.spec.paused else f"{advice}: {edit}"
    if not below or (isinstance(top, DaemonSet) and top.spec.update_strategy.type != "OnDelete"):
        return f"{advice}: {edit}"
    delete = kubectl("delete", below[0], "--ignore-not-found")
    kind = "Job" if isinstance(top, CronJob) else "pod"
    return f"{advice}, and delete the old {kind}: {edit} && {delete}"


def recreate(obj: Any, advice: str, *flags: str) -> str:
    """Return the advice, with a command that replaces an object by an edited copy.

    `sh -x` prints the name of the copy, which remains in case the API server rejects it.
    """
    ref, unset = Ref.of(obj), ""
    if isinstance(obj, Job) and not obj.spec.manual_selector:
        unset = _JOB_SELECTOR
    elif isinstance(obj, Pod) and obj.spec.ephemeral_containers:
        unset = "ephemeralContainers: null"
    patch = f'{kubectl("patch", ref)} --dry-run=client -p "spec: {{{unset}}}"'
    script = (
        "f=$(mktemp)",
        f'{patch if unset else kubectl("get", ref)} -o yaml >"$f"',
        '${KUBE_EDITOR:-${EDITOR:-vi}} "$f"',
        " ".join(("kubectl replace --force", *flags, '-f "$f"')),
    )
    volumes = obj.spec.volumes if isinstance(obj, Pod) else ()
    has_ephemeral = any(each.empty_dir or each.ephemeral for each in volumes)
    loss = ", and empties its ephemeral volumes" if has_ephemeral else ""
    command = shlex.join(("sh", "-exc", "; ".join(script)))
    return f"{advice}. This recreates the {ref.kind}{loss}: {command}"
