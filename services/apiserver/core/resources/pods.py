"""The strategy for v1 Pods, and the binding of a pod to a node.

`podspec` has the defaults and rules that pods share with pod templates.

Source: Kubernetes pkg/registry/core/pod/strategy.go.
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from pybernetes.machinery import conditions, errors, names, timestamps, well_known
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json, Resource

from .. import meta, trees
from ..resource import Context, Strategy, keep, selectable
from ..rules import checks
from ..rules.checks import Causes
from . import pod_columns, scheduling
from .container_lists import containers
from .containers import validate_images
from .pod_annotations import (
    app_armor_overrides,
    validate_annotations,
    validate_annotations_match_fields,
    validate_updated_annotations,
)
from .pod_status import validate_pod_status
from .pod_subresources import (
    keep_all_but_ephemeral,
    keep_all_but_resources,
    validate_ephemeral_update,
    validate_resize,
)
from .pod_updates import validate_pod_update
from .podspec import default_pod_spec, validate_pod_spec
from .requirements import pod_resources
from .volumes import validate_ephemeral_pvc_names

PODS = Resource("", "v1", "Pod", "pods", namespaced=True)

_BINDING_SUBRESOURCE = replace(PODS, plural="pods/binding")
_DEFAULT_GRACE_S = 30
_QOS_RESOURCES = ("cpu", "memory")
_CLAIM_STATUS_KEYS = (
    "resourceClaimStatuses",
    "extendedResourceClaimStatus",
    "nodeAllocatableResourceClaimStatuses",
)
_SCHEDULING_GATED_CONDITION = {
    "type": "PodScheduled",
    "status": "False",
    "reason": "SchedulingGated",
    "message": "Scheduling is blocked due to non-empty scheduling gates",
}


class Pods(Strategy):
    """v1 Pod."""

    skips_schema_validation = True
    validates_spec_only = True
    is_templated = True
    has_status = True
    has_generation = True
    has_grace_period = True
    status_preserves = ("ownerReferences", "deletionTimestamp")
    columns = pod_columns.COLUMNS
    field_paths = selectable(
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "status.nominatedNodeName",
        "status.phase",
        "status.podIP",
        spec_host="spec.nodeName",  # the selector `spec.host` is an alias
    )

    def row_conditions(self, obj: Json) -> list[Json]:
        return pod_columns.row_conditions(obj)

    def default(self, obj: Json) -> None:
        """Default requests from limits, host ports, pull policies, and the podIP fields."""
        spec = trees.ensure(obj, "spec")
        default_pod_spec(spec)
        spec.setdefault("enableServiceLinks", True)
        if trees.int_at(spec, "terminationGracePeriodSeconds") < 0:
            spec["terminationGracePeriodSeconds"] = 1
        for container in containers(spec, "initContainers", "containers"):
            if limits := (container.get("resources") or {}).get("limits"):
                requests = trees.ensure(container["resources"], "requests")
                for name, amount in limits.items():
                    requests.setdefault(name, amount)
            if spec.get("hostNetwork"):
                for port in trees.list_at(container, "ports"):
                    if not port.get("hostPort") and port.get("containerPort"):
                        port["hostPort"] = port["containerPort"]
        if status := obj.get("status"):
            _sync_pod_ips(status)

    def default_update(self, new: Json, old: Json, *, keeps_spec: bool = False) -> None:
        """Fill in the defaults of an update.

        The spec is skipped if it is unchanged, or if the stored one is kept anyway (`keeps_spec`).
        """
        if not keeps_spec and new.get("spec", {}) != old.get("spec"):
            self.default(new)
        elif status := new.get("status"):
            _sync_pod_ips(status)

    def prepare_pod_level(self, spec: Json, old_spec: Json, ctx: Context) -> None:
        """Default the pod-level resources of a new or resized pod, after mutating admission.

        `old_spec` is empty on create. An update without resources keeps the stored ones.
        """
        if "resources" not in spec:
            keep(spec, old_spec, "resources")
            return
        is_create = not old_spec
        # `prepare_for_update` calls this for no subresource other than `resize`.
        is_resized = ctx.subresource and spec["resources"] != old_spec.get("resources")
        if is_create or is_resized:
            spec["resources"] = pod_resources(spec, derives_limits=True)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Set the phase to Pending and compute the QoS class."""
        trees.ensure(obj, "metadata")["generation"] = 1
        spec = trees.ensure(obj, "spec")
        _drop_disabled_projections(spec, old_spec={}, release=ctx.release)
        self.prepare_pod_level(spec, {}, ctx)
        # As in Kubernetes, a QoS class that the client sends is kept.
        qos = trees.text_at(obj, "status.qosClass") or qos_class(obj)
        obj["status"] = {"phase": "Pending", "qosClass": qos}
        if spec.get("schedulingGates"):
            obj["status"]["conditions"] = [
                {**_SCHEDULING_GATED_CONDITION, "lastTransitionTime": timestamps.format(ctx.now)}
            ]
        scheduling.merge_label_keys(spec, trees.labels_of(obj), ctx.release)
        # Copy the deprecated AppArmor annotations into the fields that replace them. This hides
        # which annotations deserve a warning, so `object_warnings.of_request` runs before it.
        for container, profile in app_armor_overrides(trees.annotations_of(obj), spec):
            if profile and trees.text_at(spec, "os.name") != "windows":
                trees.ensure(container, "securityContext")["appArmorProfile"] = profile

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Reset the fields that this endpoint may not change, and reapply admission's defaults."""
        if ctx.subresource == "resize":
            keep_all_but_resources(new, old, ctx.release)
            self.prepare_pod_level(new["spec"], trees.dict_at(old, "spec"), ctx)
            _check_pod_level_resize(new, ctx.release)
        elif ctx.subresource == "ephemeralcontainers":
            keep_all_but_ephemeral(new, old)
        elif not ctx.subresource:
            spec = trees.ensure(new, "spec")
            old_spec = trees.dict_at(old, "spec")
            _keep_priority_if_omitted(spec, old_spec)
            self.prepare_pod_level(spec, old_spec, ctx)
            _drop_disabled_projections(spec, old_spec, ctx.release)
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource == "status":
            _keep_omitted_status_fields(new["status"], old, ctx.release)
            _sync_pod_ips(new["status"])

    def validate_metadata(self, obj: Json) -> Causes:
        """Validate the annotations, and the names of PVCs generated from the pod's name."""
        spec = trees.dict_at(obj, "spec")
        yield from validate_annotations(trees.annotations_of(obj), spec, "metadata.annotations")
        yield from validate_ephemeral_pvc_names(obj)

    def validate_updated_metadata(self, new: Json, old: Json, *, is_status: bool) -> Causes:
        """Validate the annotations, which a status write can change too."""
        yield from validate_updated_annotations(new, old, is_status=is_status)
        if not is_status:
            yield from validate_ephemeral_pvc_names(new)

    def validate(self, obj: Json) -> Causes:
        spec = trees.dict_at(obj, "spec")
        yield from validate_pod_spec(spec, "spec", is_pod=True)
        if not spec.get("serviceAccountName"):
            yield from _forbid_token_projections(spec)
        yield from validate_images(spec, "spec")

    def validate_create(self, obj: Json) -> Causes:
        """Forbid fields that may only be set later, and annotations that contradict the spec."""
        spec = trees.dict_at(obj, "spec")
        if spec.get("resourceClaims") and well_known.MIRROR_POD in trees.annotations_of(obj):
            yield checks.forbidden(checks.WHOLE, "static pods do not support resource claims")
        if spec.get("ephemeralContainers"):
            yield checks.forbidden("spec.ephemeralContainers", "cannot be set on create")
        if spec.get("nodeName") and spec.get("schedulingGates"):
            detail = "cannot be set until all schedulingGates have been cleared"
            yield checks.forbidden("spec.nodeName", detail)
        yield from validate_annotations_match_fields(trees.annotations_of(obj), spec, "spec")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate by subresource; most of the spec is immutable."""
        if subresource == "status":
            yield from validate_pod_status(new, old)
        elif subresource == "resize":
            old_qos = trees.text_at(old, "status.qosClass") or qos_class(old)
            yield from validate_resize(new, old, new_qos=qos_class(new), old_qos=old_qos)
        elif subresource == "ephemeralcontainers":
            yield from validate_ephemeral_update(new, old)
        else:
            yield from validate_pod_update(new, old)

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Add the `spec.hostNetwork` and `status.podIPs` field selectors."""
        addresses = ",".join(pod_ip.get("ip", "") for pod_ip in trees.list_at(obj, "status.podIPs"))
        is_host_network = bool(trees.at(obj, "spec.hostNetwork"))
        return {
            **super().selectable_fields(obj),
            "spec.hostNetwork": "true" if is_host_network else "false",
            "status.podIPs": addresses,
        }

    def graceful_delete(self, obj: Json, options: Json) -> int:
        """Return the grace period; 0 if the pod is unscheduled or has terminated."""
        requested_s = options.get("gracePeriodSeconds")
        if requested_s is None:
            requested_s = trees.at(obj, "spec.terminationGracePeriodSeconds")
        grace_s = _DEFAULT_GRACE_S if requested_s is None else int(requested_s)
        if not trees.text_at(obj, "spec.nodeName"):
            return 0
        if trees.text_at(obj, "status.phase") in ("Succeeded", "Failed"):
            return 0
        return grace_s if grace_s >= 0 else 1


def check_binding(binding: Json, release: Release = DEFAULT) -> None:
    """Raise Invalid unless a v1 Binding names a node, and has metadata that a pod may have."""
    kind = trees.text_at(binding, "target.kind")
    causes = []
    if kind not in ("", "Node"):
        causes.append(checks.not_supported("target.kind", kind, ("Node", "<empty>")))
    if not (node := trees.text_at(binding, "target.name")):
        causes.append(checks.required("target.name"))
    elif not release.predates("1.37"):
        causes += checks.named("target.name", node, names.dns1123_subdomain_errors)
        causes += checks.labels("metadata.labels", trees.labels_of(binding))
        causes += checks.annotation_keys("metadata.annotations", trees.annotations_of(binding))
    if causes:
        bindings = Resource("", "v1", "Binding", "bindings", namespaced=True)
        raise errors.invalid(bindings, trees.name_of(binding), causes)


def bind(pod: Json, binding: Json, now: datetime, release: Release = DEFAULT) -> Json:
    """Apply a valid v1 Binding and return the bound pod.

    Raises Conflict if the pod is already bound, is being deleted, or has another UID or
    resourceVersion than the Binding.
    """
    name = trees.name_of(pod)
    target_node = trees.text_at(binding, "target.name")
    meta.check_preconditions(trees.dict_at(binding, "metadata"), pod, PODS)
    if trees.text_at(pod, "metadata.deletionTimestamp"):
        detail = f"pod {name} is being deleted, cannot be assigned to a host"
        raise errors.conflict(_BINDING_SUBRESOURCE, name, detail)
    if current_node := trees.text_at(pod, "spec.nodeName"):
        raise errors.conflict(
            _BINDING_SUBRESOURCE, name, f'pod {name} is already assigned to node "{current_node}"'
        )
    if trees.list_at(pod, "spec.schedulingGates"):
        raise errors.conflict(
            _BINDING_SUBRESOURCE, name, f"pod {name} has non-empty .spec.schedulingGates"
        )
    metadata = {**trees.dict_at(pod, "metadata")}
    copies_labels = not release.disables("PodTopologyLabelsAdmission")
    copied_keys = ("annotations", "labels") if copies_labels else ("annotations",)
    for key in copied_keys:
        if entries := trees.dict_at(binding, f"metadata.{key}"):
            metadata[key] = {**trees.dict_at(metadata, key), **entries}
    status = {**trees.dict_at(pod, "status")}
    if not release.disables("ClearingNominatedNodeNameAfterBinding"):
        status.pop("nominatedNodeName", None)
    status["conditions"] = conditions.put(
        trees.list_at(status, "conditions"), "PodScheduled", "True", now=now
    )
    spec = {**trees.dict_at(pod, "spec"), "nodeName": target_node}
    return {**pod, "metadata": metadata, "spec": spec, "status": status}


def qos_class(pod: Json) -> str:
    """Return Guaranteed, Burstable or BestEffort. Kubernetes: `ComputePodQOS`."""
    spec = trees.dict_at(pod, "spec")
    # Pod-level resources, if there are any, decide alone.
    resource_holders = (
        [spec]
        if _has_pod_level_resources(pod)
        else containers(spec, "initContainers", "containers")
    )
    is_best_effort = True
    is_guaranteed = True
    for holder in resource_holders:
        resources = holder.get("resources") or {}
        limits = resources.get("limits") or {}
        requests = resources.get("requests") or {}
        for name in _QOS_RESOURCES:
            limit = limits.get(name)
            request = requests.get(name, limit)
            has_limit = limit not in (None, "0")
            has_request = request not in (None, "0")
            if has_limit or has_request:
                is_best_effort = False
            if not has_limit or request != limit:
                is_guaranteed = False
    if is_best_effort:
        return "BestEffort"
    return "Guaranteed" if is_guaranteed else "Burstable"


def _has_pod_level_resources(pod: Json) -> bool:
    return any(trees.at(pod, f"spec.resources.{kind}") for kind in ("requests", "limits"))


def _check_pod_level_resize(pod: Json, release: Release) -> None:
    """Raise Invalid at once if a pod has pod-level resources and the release cannot resize it."""
    is_gate_off = release.disables("InPlacePodLevelResourcesVerticalScaling")
    if is_gate_off and _has_pod_level_resources(pod):
        cause = checks.forbidden(checks.WHOLE, "pods with pod-level resources cannot be resized")
        raise errors.invalid(PODS, trees.name_of(pod), [cause])


def _drop_disabled_projections(spec: Json, old_spec: Json, release: Release) -> None:
    """Drop projected sources whose feature gate is off, unless the stored spec has some.

    Normally the module `emulation.writes` drops all fields whose gates are off. It leaves them if
    `release.keeps_gated_fields` is set, but nodes still cannot provide clusterTrustBundle and
    podCertificate sources. So these are dropped here, unless they are optional. Pod templates keep
    them.
    """
    if not release.keeps_gated_fields:
        return
    projections = _feature_gated_projections(spec)
    if projections and not _feature_gated_projections(old_spec):
        for source, key in projections:
            del source[key]


def _feature_gated_projections(spec: Json) -> list[tuple[Json, str]]:
    """Return (source, key) for each required projection that needs a feature gate."""
    projections = []
    for volume in trees.list_at(spec, "volumes"):
        if "projected" not in volume:
            continue
        for source in trees.list_at(volume, "projected.sources"):
            for key in ("clusterTrustBundle", "podCertificate"):
                if key in source and not source[key].get("optional"):
                    projections.append((source, key))
    return projections


def _forbid_token_projections(spec: Json) -> Causes:
    for volume_path, volume in trees.indexed(spec, "volumes", base="spec."):
        for path, source in trees.indexed(volume, "projected.sources", base=f"{volume_path}."):
            if "serviceAccountToken" in source:
                detail = "must not be specified when serviceAccountName is not set"
                yield checks.forbidden(f"{path}.serviceAccountToken", detail)


def _keep_priority_if_omitted(spec: Json, old_spec: Json) -> None:
    """Keep the old priority and preemptionPolicy if omitted, like the Priority admission plugin."""
    for key in ("priority", "preemptionPolicy"):
        if spec.get(key) is None:
            keep(spec, old_spec, key)


def _keep_omitted_status_fields(status: Json, old_pod: Json, release: Release) -> None:
    """Copy into a status update the stored fields that its client may not know."""
    if old_qos := trees.text_at(old_pod, "status.qosClass"):
        status.setdefault("qosClass", old_qos)
    old_status = trees.dict_at(old_pod, "status")
    _keep_observed_generations(status, old_status)
    if not release.predates("1.37"):
        for key in _CLAIM_STATUS_KEYS:
            if key not in status:
                keep(status, old_status, key)


def _keep_observed_generations(status: Json, old_status: Json) -> None:
    """Keep the old observedGeneration values where a status update omits them."""
    key = "observedGeneration"
    if not status.get(key):
        keep(status, old_status, key)
    unmatched_old_conditions = list(trees.list_at(old_status, "conditions"))
    for condition in trees.list_at(status, "conditions"):
        old_condition = next(
            (old for old in unmatched_old_conditions if old.get("type") == condition.get("type")),
            None,
        )
        if old_condition is not None:
            unmatched_old_conditions.remove(old_condition)  # there may be several of one type
            if not condition.get(key):
                keep(condition, old_condition, key)


def _sync_pod_ips(status: Json) -> None:
    """Keep podIP and podIPs in sync; podIP wins if they disagree."""
    pod_ips = trees.list_at(status, "podIPs")
    first_of_pod_ips = pod_ips[0].get("ip") if pod_ips else None
    if (pod_ip := status.get("podIP")) and pod_ip != first_of_pod_ips:
        status["podIPs"] = [{"ip": pod_ip}]
    elif first_of_pod_ips:
        status["podIP"] = first_of_pod_ips
