"""Diagnoses admission failures that keep a controller from creating pods."""

import re
from datetime import datetime
from typing import Any, Final

from pybernetes.api.admissionregistration_v1 import ValidatingAdmissionPolicy
from pybernetes.api.core_v1 import ResourceQuota, ServiceAccount
from pybernetes.api.scheduling_v1 import PriorityClass

from . import changes, steps, webhooks
from .findings import Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry
from .steps import Steps

_CLAIM: Final = re.compile(r"^Create Claim |failed to create PVC ")
_QUOTA: Final = re.compile(r"(exceeded|failed) quota: ([^\s,:]+)")
_DENIAL: Final = re.compile(r'admission webhook "([^"]+)" denied the request')
_UNREACHABLE: Final = re.compile(r'failed calling webhook "([^"]+)"')
_POLICY: Final = re.compile(r"ValidatingAdmissionPolicy '([^']+)'")
_POD_SECURITY: Final = re.compile(r'violates PodSecurity "([^"]+)"')
_ACCOUNT: Final = re.compile(r"error looking up service account [^/]+/([^\s:]+)")
_PRIORITY: Final = re.compile(r"no PriorityClass with name (\S+) was found")
_LIMIT_RANGE: Final = re.compile(r"usage per (?:Container|Pod|PersistentVolumeClaim) is")
_WEBHOOKS: Final = "validatingwebhookconfigurations,mutatingwebhookconfigurations"


def refusal(inquiry: Inquiry, workload: Any, message: str, since: datetime) -> Cause:
    """Return the cause that a workload's FailedCreate message names."""
    ref = Ref.of(workload)
    top = inquiry.top(workload)
    namespace = workload.metadata.namespace

    def change(advice: str) -> Steps:
        if _CLAIM.search(message) and ref.kind == "StatefulSet":
            return changes.recreate(workload, "Correct volumeClaimTemplates")
        return changes.step(inquiry, workload, advice)

    def cause(reason: str, summary: str, step: Steps, *root: Ref) -> Cause:
        return Cause(reason, summary, (ref, *root), [message], step, due=since + APPLY_GRACE)

    if match := _DENIAL.search(message):
        summary = f'Admission webhook "{match[1]}" denies the pods of {top.title}.'
        return cause(
            "WebhookDenied", summary, change("Change the pod template to satisfy the webhook")
        )
    if match := _UNREACHABLE.search(message):
        summary = webhooks.summary_for(match[1])
        step = steps.get(
            "Repair the webhook's server, which its configuration names", "", _WEBHOOKS
        )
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
        step = steps.kubectl("Request fewer resources, or raise the quota", "edit", root)
        return cause("QuotaExceeded", f'ResourceQuota "{root.name}" is exceeded.', step, root)
    if match := _POD_SECURITY.search(message):
        step = change("Correct the pods' securityContext, unless the namespace's level is wrong")
        summary = f'The pods of {top.title} violate PodSecurity "{match[1]}".'
        return cause("PodSecurityDenied", summary, step)
    if match := _ACCOUNT.search(message):
        root = Ref.to(ServiceAccount.resource, namespace, match[1])
        summary = f'ServiceAccount "{root.name}" does not exist.'
        advice = "Correct serviceAccountName, or create the ServiceAccount"
        step = steps.create(advice, namespace, "serviceaccount", root.name)
        return cause("ServiceAccountNotFound", summary, step, root)
    if match := _PRIORITY.search(message):
        root = Ref.to(PriorityClass.resource, "", match[1])
        summary = f'PriorityClass "{root.name}" does not exist.'
        step = steps.say("Create the PriorityClass") + change("Correct priorityClassName")
        return cause("PriorityClassNotFound", summary, step, root)
    if _LIMIT_RANGE.search(message):
        step = change("Set requests and limits within the allowed range")
        return cause("LimitRangeDenied", f"A LimitRange denies the pods of {top.title}.", step)
    summary = f"The API server rejects the objects that {top.title} tries to create."
    return cause("FailedCreate", summary, change("Correct the template"))
