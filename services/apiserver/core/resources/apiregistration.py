"""The strategy for apiregistration.k8s.io/v1 APIServices.

An APIService says who serves a group version: an extension API server behind `spec.service`, or,
without that field, this server. The latter is a "local" APIService.

Source: Kubernetes staging/src/k8s.io/kube-aggregator/pkg/{registry,apis}/apiregistration.
"""

import base64
from collections.abc import Sequence

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..aggregation.conditions import LOCAL, with_condition
from ..resource import Context, Strategy
from ..rules import checks
from ..rules.checks import Causes

GROUP_PRIORITY_MAX = 20_000
VERSION_PRIORITY_MAX = 1_000
_CONDITION_STATUSES = ("True", "False", "Unknown")


def _service_cell(obj: Json) -> str:
    service = trees.at(obj, "spec.service")
    if service is None:
        return "Local"
    return f"{service.get('namespace') or ''}/{service.get('name') or ''}"


def _available_cell(obj: Json) -> str:
    for condition in trees.list_at(obj, "status.conditions"):
        if condition.get("type") == "Available":
            status = condition.get("status") or ""
            reason = condition.get("reason") or ""
            return f"{status} ({reason})" if status != "True" and reason else status
    return "Unknown"


class ApiServices(Strategy):
    """apiregistration.k8s.io/v1 APIService."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_status = True
    status_preserves = ("labels", "annotations", "finalizers", "ownerReferences")
    needs_resource_version = True
    name_rule = staticmethod(names.path_segment_errors)
    columns = (
        cols.NAME,
        cols.computed("Service", _service_cell, "The Service that serves the API, or Local."),
        cols.computed("Available", _available_cell, "Whether the API is available."),
        cols.AGE,
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Clear the status; a local APIService is Available at once."""
        super().prepare_for_create(obj, ctx)
        if trees.at(obj, "spec.service") is None:
            obj |= with_condition(obj, LOCAL, ctx.now) or {}

    def unowned(self, subresource: str) -> Sequence[str]:
        """Return the fields that a write to this endpoint resets, and so does not own in
        managedFields.
        """
        return ("spec", "metadata") if subresource else ("status",)

    def validate_metadata(self, obj: Json) -> Causes:
        """Require the name to be `<version>.<group>`."""
        expected = f"{trees.text_at(obj, 'spec.version')}.{trees.text_at(obj, 'spec.group')}"
        for field in ("metadata.generateName", "metadata.name"):
            name = trees.text_at(obj, field)
            # A name that is not a valid path segment is already reported through `name_rule`.
            if name and name != expected and not names.path_segment_errors(name):
                detail = f'must be `spec.version+"."+spec.group`: "{expected}"'
                yield checks.invalid(field, name, detail)

    def validate(self, obj: Json) -> Causes:
        """Validate the group, version, priorities, Service reference and TLS settings."""
        spec = trees.dict_at(obj, "spec")
        version = spec.get("version") or ""
        group = spec.get("group") or ""
        if group:
            yield from checks.named("spec.group", group, names.dns1123_subdomain_errors)
        elif version != "v1":
            detail = "only v1 may have an empty group and it better be legacy kube"
            yield checks.required("spec.group", detail)
        yield from checks.named("spec.version", version, names.dns1035_label_errors)
        yield from _validate_priority("groupPriorityMinimum", spec, GROUP_PRIORITY_MAX)
        yield from _validate_priority("versionPriority", spec, VERSION_PRIORITY_MAX)
        ca_bundle = spec.get("caBundle")
        skips_verify = bool(spec.get("insecureSkipTLSVerify"))
        service = spec.get("service")
        if service is None:
            if ca_bundle:
                size = f"{len(base64.b64decode(ca_bundle))} bytes"
                detail = "local APIServices may not have a caBundle"
                yield checks.invalid("spec.caBundle", size, detail)
            if skips_verify:
                detail = "local APIServices may not have insecureSkipTLSVerify"
                yield checks.invalid("spec.insecureSkipTLSVerify", True, detail)
            return
        for key in ("namespace", "name"):
            if not service.get(key):
                yield checks.required(f"spec.service.{key}")
        port = service.get("port") or 0
        for message in names.port_number_errors(port):
            yield checks.invalid("spec.service.port", port, f"port is not valid: {message}")
        if skips_verify and ca_bundle:
            detail = "may not be true if caBundle is present"
            yield checks.invalid("spec.insecureSkipTLSVerify", True, detail)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """In a status update, require each condition's status to be True, False or Unknown."""
        for path, condition in trees.indexed(new, "status.conditions"):
            if subresource == "status" and condition.get("status") not in _CONDITION_STATUSES:
                yield checks.not_supported(
                    f"{path}.status", condition.get("status") or "", _CONDITION_STATUSES
                )


def _validate_priority(key: str, spec: Json, maximum: int) -> Causes:
    value = spec.get(key) or 0
    if not 0 < value <= maximum:
        yield checks.invalid(f"spec.{key}", value, f"must be positive and less than {maximum}")
