"""Diagnoses admission failures that keep a controller from creating pods."""

import re
from datetime import datetime
from typing import Final

from pybernetes.api.admissionregistration_v1 import ValidatingAdmissionPolicy
from pybernetes.api.core_v1 import Namespace, ResourceQuota, ServiceAccount
from pybernetes.api.scheduling_v1 import PriorityClass

from .findings import Ref, command, kubectl
from .inquiry import APPLY_GRACE, Cause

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


def refusal(ref: Ref, top: Ref, message: str, since: datetime) -> Cause:
    """Return the cause that a FailedCreate message of `ref` names. `top` has the template."""
    edit, namespace = kubectl("edit", top), ref.namespace

    def cause(reason: str, summary: str, step: str, *root: Ref) -> Cause:
        return Cause(reason, summary, (ref, *root), [message], step, due=since + APPLY_GRACE)

    if match := _DENIAL.search(message):
        summary = f'Admission webhook "{match[1]}" denies the pods of {top.title}.'
        return cause(
            "WebhookDenied", summary, f"Change the pod template to satisfy the webhook: {edit}"
        )
    if match := _UNREACHABLE.search(message):
        summary = f'Admission webhook "{match[1]}" cannot be called, so no pod is created.'
        step = f"Repair the webhook's server, or remove its configuration: {_WEBHOOKS}"
        return cause("WebhookUnreachable", summary, step)._replace(is_shared=True)
    if match := _POLICY.search(message):
        root = Ref.to(ValidatingAdmissionPolicy.resource, "", match[1])
        summary = f"{root.title} denies the pods of {top.title}."
        return cause(
            "PolicyDenied", summary, f"Change the pod template to satisfy the policy: {edit}", root
        )
    if match := _QUOTA.search(message):
        root = Ref.to(ResourceQuota.resource, namespace, match[2])
        if match[1] == "failed":
            summary = f"{root.title} requires resource requests or limits that are not set."
            step = f"Set the missing requests or limits in the pod template: {edit}"
            return cause("QuotaRequiresResources", summary, step, root)
        step = f"Raise the quota, or request fewer resources: {kubectl('describe', root)}"
        return cause("QuotaExceeded", f'ResourceQuota "{root.name}" is exceeded.', step, root)
    if match := _POD_SECURITY.search(message):
        labels = kubectl("get", Ref.to(Namespace.resource, "", namespace), "--show-labels")
        step = f"Correct the pods' securityContext, or change the namespace's level: {labels}"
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
        step = f"Create the PriorityClass, or correct priorityClassName: {edit}"
        return cause("PriorityClassNotFound", summary, step, root)
    if _LIMIT_RANGE.search(message):
        ranges = command(namespace, ["describe", "limitranges"])
        step = f"Set requests and limits within the allowed range: {ranges}"
        return cause("LimitRangeDenied", f"A LimitRange denies the pods of {top.title}.", step)
    summary = f"The API server rejects the objects that {top.title} tries to create."
    return cause("FailedCreate", summary, f"Correct the template: {edit}")
