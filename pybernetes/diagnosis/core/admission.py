"""Diagnoses admission failures that keep a controller from creating pods."""

import re
from datetime import datetime
from typing import Any, Final

from pybernetes.api.admissionregistration_v1 import ValidatingAdmissionPolicy
from pybernetes.api.core_v1 import ResourceQuota, ServiceAccount
from pybernetes.api.scheduling_v1 import PriorityClass

from . import changes, webhooks
from .findings import Ref, command, kubectl
from .inquiry import APPLY_GRACE, Cause, Inquiry
from .snapshot import controller_reference

_CLAIM: Final = re.compile(r"^Create Claim |failed to create PVC ")
_QUOTA: Final = re.compile(r"(exceeded|failed) quota: ([^\s,:]+)")
_DENIAL: Final = re.compile(r'admission webhook "([^"]+)" denied the request')
_UNREACHABLE: Final = re.compile(r'failed calling webhook "([^"]+)"')
_POLICY: Final = re.compile(r"ValidatingAdmissionPolicy '([^']+)'")
_POD_SECURITY: Final = re.compile(r'violates PodSecurity "([^"]+)"')
_ACCOUNT: Final = re.compile(r"error looking up service account [^/]+/([^\s:]+)")
_PRIORITY: Final = re.compile(r"no PriorityClass with name (\S+) was found")
_LIMIT_RANGE: Final = re.compile(r"usage per (?:Container|Pod|PersistentVolumeClaim) is")
_WEBHOOKS: Final = command(
    "", ["get", "validatingwebhookconfigurations,mutatingwebhookconfigurations"]
)


def refusal(inquiry: Inquiry, workload: Any, message: str, since: datetime) -> Cause:
    """Return the cause that a workload's FailedCreate message names."""
    ref, top, namespace = Ref.of(workload), inquiry.top(workload), workload.metadata.namespace

    def change(advice: str) -> str:
        if (
            _CLAIM.search(message)
            and ref.kind == "StatefulSet"
            and not controller_reference(workload)
        ):
            advice = "Correct volumeClaimTemplates; the pods keep running"
            return changes.recreate(workload, advice, "--cascade=orphan")
        return changes.step(inquiry, workload, advice)

    def cause(reason: str, summary: str, step: str, *root: Ref) -> Cause:
        return Cause(reason, summary, (ref, *root), [message], step, due=since + APPLY_GRACE)

    if match := _DENIAL.search(message):
        summary = f'Admission webhook "{match[1]}" denies the pods of {top.title}.'
        return cause(
            "WebhookDenied", summary, change("Change the pod template to satisfy the webhook")
        )
    if match := _UNREACHABLE.search(message):
        summary = webhooks.summary_for(match[1])
        step = f"Repair the webhook's server, or remove its configuration: {_WEBHOOKS}"
        return cause("WebhookUnreachable", summary, step)._replace(is_shared=True)
    if match := _POLICY.search(message):
        root = Ref.to(ValidatingAdmissionPolicy.resource, "", match[1])
        summary = f"{root.title} denies the pods of {top.title}."
        return cause(
            "PolicyDenied", summary, change("Change the pod template to satisfy the policy"), root
        )
    if match := _QUOTA.search(message):
        root = Ref.to(ResourceQuota.resource, namespace, match[2])
        if match[1] == "failed":
            summary = f"{root.title} requires resource requests or limits that are not set."
            step = change("Set the missing requests or limits in the pod template")
            return cause("QuotaRequiresResources", summary, step, root)
        step = f"Request fewer resources, or raise the quota: {kubectl('edit', root)}"
        return cause("QuotaExceeded", f'ResourceQuota "{root.name}" is exceeded.', step, root)
    if match := _POD_SECURITY.search(message):
        step = change("Change the namespace's level, or correct the pods' securityContext")
        summary = f'The pods of {top.title} violate PodSecurity "{match[1]}".'
        return cause("PodSecurityDenied", summary, step)
    if match := _ACCOUNT.search(message):
        root = Ref.to(ServiceAccount.resource, namespace, match[1])
        create = command(namespace, ["create", "serviceaccount", root.name])
        summary = f'ServiceAccount "{root.name}" does not exist.'
        step = f"Correct serviceAccountName, or create the ServiceAccount: {create}"
        return cause("ServiceAccountNotFound", summary, step, root)
    if match := _PRIORITY.search(message):
        root = Ref.to(PriorityClass.resource, "", match[1])
        summary = f'PriorityClass "{root.name}" does not exist.'
        step = change("Create the PriorityClass, or correct priorityClassName")
        return cause("PriorityClassNotFound", summary, step, root)
    if _LIMIT_RANGE.search(message):
        step = change("Set requests and limits within the allowed range")
        return cause("LimitRangeDenied", f"A LimitRange denies the pods of {top.title}.", step)
    summary = f"The API server rejects the objects that {top.title} tries to create."
    return cause("FailedCreate", summary, change("Correct the template"))
