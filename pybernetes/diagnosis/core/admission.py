"""The rule of `pybernetes why` for a controller whose pods are rejected by admission.

The controller copies the API server's error into an event or a condition. The patterns here parse
those errors, which are worded as in Kubernetes.
"""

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

_REFUSAL: Final = re.compile(r' is forbidden: | is invalid: | webhook "')
_PVC_CREATION: Final = re.compile(r"^Create Claim |failed to create PVC ")
_QUOTA: Final = re.compile(r"(?P<outcome>exceeded|failed) quota: (?P<name>[^\s,:]+)")
_WEBHOOK_DENIAL: Final = re.compile(r'admission webhook "(?P<name>[^"]+)" denied the request')
_WEBHOOK_UNREACHABLE: Final = re.compile(r'failed calling webhook "(?P<name>[^"]+)"')
_POLICY: Final = re.compile(r"ValidatingAdmissionPolicy '(?P<name>[^']+)'")
_POD_SECURITY: Final = re.compile(r'violates PodSecurity "(?P<level>[^"]+)"')
_MISSING_SERVICE_ACCOUNT: Final = re.compile(
    r"error looking up service account [^/]+/(?P<name>[^\s:]+)"
)
_MISSING_PRIORITY_CLASS: Final = re.compile(r"no PriorityClass with name (?P<name>\S+) was found")
_LIMIT_RANGE: Final = re.compile(r"usage per (?:Container|Pod|PersistentVolumeClaim) is")
_WEBHOOK_RESOURCES: Final = "validatingwebhookconfigurations,mutatingwebhookconfigurations"


def is_refusal(message: str) -> bool:
    """Return whether a FailedCreate message is the API server's verdict, and not an outage."""
    return _REFUSAL.search(message) is not None


def explain_refusal(inquiry: Inquiry, workload: Any, message: str, since: datetime) -> Cause:
    """Return the cause that a workload's FailedCreate message names. It first failed at `since`."""
    ref = Ref.of(workload)
    owner = inquiry.top_owner(workload)
    namespace = workload.metadata.namespace

    def fix_steps(advice: str) -> Steps:
        """Return the steps by which the user corrects the workload's template."""
        if _PVC_CREATION.search(message) and ref.kind == "StatefulSet":
            return changes.recreate(workload, "Correct volumeClaimTemplates")
        return changes.edit_pod_spec(inquiry, workload, advice)

    def cause(reason: str, summary: str, next_steps: Steps, *root: Ref) -> Cause:
        """Build the cause. `root` is the object at fault, unless that is the workload itself."""
        return Cause(
            reason=reason,
            summary=summary,
            chain=(ref, *root),
            evidence=[message],
            next_steps=next_steps,
            report_after=since + APPLY_GRACE,
        )

    if match := _WEBHOOK_DENIAL.search(message):
        summary = f'Admission webhook "{match["name"]}" denies the pods of {owner.title}.'
        next_steps = fix_steps("Change the pod template to satisfy the webhook")
        return cause("WebhookDenied", summary, next_steps)
    if match := _WEBHOOK_UNREACHABLE.search(message):
        summary = webhooks.summary_for(match["name"])
        advice = "Repair the webhook's server, which its configuration names"
        next_steps = steps.kubectl_get(advice, "", _WEBHOOK_RESOURCES)
        # The summary names the webhook, so all workloads that it blocks merge into one cause.
        return cause("WebhookUnreachable", summary, next_steps)._replace(merges_by_summary=True)
    if match := _POLICY.search(message):
        root = Ref.to(ValidatingAdmissionPolicy.resource, "", match["name"])
        summary = f"{root.title} denies the pods of {owner.title}."
        next_steps = fix_steps("Change the pod template to satisfy the policy")
        return cause("PolicyDenied", summary, next_steps, root)
    if match := _QUOTA.search(message):
        root = Ref.to(ResourceQuota.resource, namespace, match["name"])
        if match["outcome"] == "failed":
            summary = f"{root.title} requires resource requests or limits that are not set."
            next_steps = fix_steps("Set the missing requests or limits in the pod template")
            return cause("QuotaRequiresResources", summary, next_steps, root)
        next_steps = steps.kubectl("Request fewer resources, or raise the quota", "edit", root)
        return cause("QuotaExceeded", f'ResourceQuota "{root.name}" is exceeded.', next_steps, root)
    if match := _POD_SECURITY.search(message):
        next_steps = fix_steps(
            "Correct the pods' securityContext, unless the namespace's level is wrong"
        )
        summary = f'The pods of {owner.title} violate PodSecurity "{match["level"]}".'
        return cause("PodSecurityDenied", summary, next_steps)
    if match := _MISSING_SERVICE_ACCOUNT.search(message):
        root = Ref.to(ServiceAccount.resource, namespace, match["name"])
        summary = f'ServiceAccount "{root.name}" does not exist.'
        advice = "Correct serviceAccountName, or create the ServiceAccount"
        next_steps = steps.kubectl_create(advice, namespace, "serviceaccount", root.name)
        return cause("ServiceAccountNotFound", summary, next_steps, root)
    if match := _MISSING_PRIORITY_CLASS.search(message):
        root = Ref.to(PriorityClass.resource, "", match["name"])
        summary = f'PriorityClass "{root.name}" does not exist.'
        next_steps = steps.advise("Create the PriorityClass")
        next_steps += fix_steps("Correct priorityClassName")
        return cause("PriorityClassNotFound", summary, next_steps, root)
    if _LIMIT_RANGE.search(message):
        next_steps = fix_steps("Set requests and limits within the allowed range")
        summary = f"A LimitRange denies the pods of {owner.title}."
        return cause("LimitRangeDenied", summary, next_steps)
    summary = f"The API server rejects the objects that {owner.title} tries to create."
    return cause("FailedCreate", summary, fix_steps("Correct the template"))
