"""apps/v1 StatefulSet, DaemonSet and ControllerRevision.

Source: Kubernetes pkg/registry/apps/{statefulset,daemonset,controllerrevision}.
"""

from pybernetes.machinery import names, owners
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy
from ..rules import checks
from ..rules.checks import Causes
from . import workloads
from .podspec import default_template, validate_template
from .rollbacks import Workloads
from .volumeclaims import validate_claim_spec

_STATEFULSET_MUTABLE_FIELDS = (
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
)
_POD_MANAGEMENT_POLICIES = ("OrderedReady", "Parallel")
_PVC_RETENTION_POLICIES = ("Retain", "Delete")
_UPDATE_STRATEGY_PATH = "spec.updateStrategy"
_DAEMONSET_UPDATE_TYPES = ("RollingUpdate", "OnDelete")
_TEMPLATE_GENERATION_ANNOTATION = "deprecated.daemonset.template.generation"
_DAEMONSET_STATUS_COUNTS = (
    "currentNumberScheduled",
    "numberMisscheduled",
    "desiredNumberScheduled",
    "numberReady",
    "observedGeneration",
    "updatedNumberScheduled",
    "numberAvailable",
    "numberUnavailable",
    "collisionCount",
)


class StatefulSets(Workloads):
    """apps/v1 StatefulSet."""

    name_rule = staticmethod(names.dns1123_label_errors)
    skips_schema_validation = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.computed("Ready", workloads.ready_cell, "Ready replicas out of desired replicas."),
        cols.AGE,
        *cols.of_template("spec.template.spec"),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template, the update strategy and the PVC retention policy."""
        default_template(obj)
        spec = trees.ensure(obj, "spec")
        update_strategy = trees.ensure(spec, "updateStrategy")
        if not update_strategy.get("type"):
            update_strategy["type"] = "RollingUpdate"
            trees.ensure(update_strategy, "rollingUpdate")
        if update_strategy["type"] == "RollingUpdate" and "rollingUpdate" in update_strategy:
            update_strategy["rollingUpdate"].setdefault("partition", 0)
        for pvc_template in trees.list_at(spec, "volumeClaimTemplates"):
            pvc_template |= {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
        retention = trees.ensure(spec, "persistentVolumeClaimRetentionPolicy")
        retention.setdefault("whenDeleted", "Retain")
        retention.setdefault("whenScaled", "Retain")

    def validate(self, obj: Json) -> Causes:
        spec = trees.dict_at(obj, "spec")
        policy = spec.get("podManagementPolicy") or ""
        if policy not in _POD_MANAGEMENT_POLICIES:
            detail = "must be 'OrderedReady' or 'Parallel'"
            yield checks.invalid("spec.podManagementPolicy", policy, detail)
        yield from _validate_statefulset_update_strategy(trees.dict_at(spec, "updateStrategy"))
        retention = trees.dict_at(spec, "persistentVolumeClaimRetentionPolicy")
        for key in ("whenDeleted", "whenScaled"):
            if retention.get(key) not in _PVC_RETENTION_POLICIES:
                path = f"spec.persistentVolumeClaimRetentionPolicy.{key}"
                yield checks.not_supported(path, retention.get(key) or "", _PVC_RETENTION_POLICIES)
        yield from workloads.require_non_negative(
            obj, "replicas", "minReadySeconds", "ordinals.start"
        )
        yield from workloads.validate_selector(obj, kind_in_error="statefulset")
        yield from workloads.validate_selected_template(
            _with_effective_template(obj), kind_in_error="StatefulSet", invalid_selector_detail=""
        )
        # Require restartPolicy Always and no deadline. The call above checks that only if the
        # selector is valid, but a StatefulSet needs the check in either case.
        yield from workloads.validate_long_running(
            trees.dict_at(spec, "template"), kind_in_error="StatefulSet"
        )

    def validate_create(self, obj: Json) -> Causes:
        """Validate serviceName and volumeClaimTemplates, which are immutable afterwards."""
        if name := trees.text_at(obj, "spec.serviceName"):
            yield from checks.named("spec.serviceName", name, names.dns1123_label_errors)
        for path, pvc_template in trees.indexed(obj, "spec.volumeClaimTemplates"):
            yield from validate_claim_spec(trees.dict_at(pvc_template, "spec"), f"{path}.spec")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changes outside of the mutable spec fields; validate a status update's counts."""
        if subresource == "status":
            counts = ("readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas")
            status = trees.dict_at(new, "status")
            yield from workloads.validate_status_counts(
                status, *counts, ready_name_in_error="status.readyReplicas"
            )
            yield from workloads.validate_collision_count(new, old)
            return
        new_immutable_part = trees.without(trees.dict_at(new, "spec"), *_STATEFULSET_MUTABLE_FIELDS)
        old_immutable_part = trees.without(trees.dict_at(old, "spec"), *_STATEFULSET_MUTABLE_FIELDS)
        if new_immutable_part != old_immutable_part:
            fields_text = ", ".join(f"'{name}'" for name in _STATEFULSET_MUTABLE_FIELDS[:-1])
            yield checks.forbidden(
                "spec",
                f"updates to statefulset spec for fields other than {fields_text} and "
                f"'{_STATEFULSET_MUTABLE_FIELDS[-1]}' are forbidden",
            )


def _validate_statefulset_update_strategy(update_strategy: Json) -> Causes:
    update_type = update_strategy.get("type")
    rolling = update_strategy.get("rollingUpdate")
    path = _UPDATE_STRATEGY_PATH
    if update_type == "OnDelete":
        if rolling is not None:
            detail = "only allowed for updateStrategy 'RollingUpdate'"
            yield checks.invalid(f"{path}.rollingUpdate", rolling, detail)
    elif update_type != "RollingUpdate":
        in_go_form = {"Type": update_type or "", "RollingUpdate": rolling}
        yield checks.invalid(path, in_go_form, "must be 'RollingUpdate' or 'OnDelete'")
    elif rolling is not None:
        unavailable_path = f"{path}.rollingUpdate.maxUnavailable"
        max_unavailable = rolling.get("maxUnavailable")
        yield from checks.at_least(f"{path}.rollingUpdate.partition", rolling.get("partition"), 0)
        yield from workloads.validate_int_or_percent(unavailable_path, max_unavailable)
        if workloads.is_zero_or_malformed(max_unavailable):
            yield checks.invalid(unavailable_path, max_unavailable, "cannot be 0")
        yield from workloads.at_most_100_percent(unavailable_path, max_unavailable)


def _with_effective_template(obj: Json) -> Json:
    """Return the StatefulSet with its pod template as the controller completes it.

    The volumeClaimTemplates become volumes; hostname and subdomain are dropped.
    """
    spec = trees.dict_at(obj, "spec")
    template = trees.dict_at(obj, "spec.template")
    pod_spec = trees.without(trees.dict_at(template, "spec"), "hostname", "subdomain")
    pvc_names = [
        trees.name_of(pvc_template) for pvc_template in trees.list_at(spec, "volumeClaimTemplates")
    ]
    if pvc_names:
        pvc_volumes = [
            {"name": name, "persistentVolumeClaim": {"claimName": name}}
            for name in dict.fromkeys(pvc_names)
        ]
        other_volumes = [
            volume
            for volume in trees.list_at(pod_spec, "volumes")
            if volume.get("name") not in pvc_names
        ]
        pod_spec["volumes"] = [*pvc_volumes, *other_volumes]
    return {**obj, "spec": {**spec, "template": {**template, "spec": pod_spec}}}


class DaemonSets(Workloads):
    """apps/v1 DaemonSet."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.number("Desired", "status.desiredNumberScheduled"),
        cols.number("Current", "status.currentNumberScheduled"),
        cols.number("Ready", "status.numberReady"),
        cols.number("Up-to-date", "status.updatedNumberScheduled"),
        cols.number("Available", "status.numberAvailable"),
        cols.computed(
            "Node Selector",
            lambda obj: cols.label_text(trees.dict_at(obj, "spec.template.spec.nodeSelector")),
            "Labels of the nodes that run the pods.",
        ),
        cols.AGE,
        *cols.of_template("spec.template.spec"),
        cols.of_selector("spec.selector"),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template and the update strategy."""
        default_template(obj)
        # As in Kubernetes, a client that omits this annotation becomes its field manager.
        annotations = trees.ensure(trees.ensure(obj, "metadata"), "annotations")
        annotations.setdefault(_TEMPLATE_GENERATION_ANNOTATION, "0")
        update_strategy = trees.ensure(trees.ensure(obj, "spec"), "updateStrategy")
        if update_strategy.setdefault("type", "RollingUpdate") == "RollingUpdate":
            trees.ensure(update_strategy, "rollingUpdate").setdefault("maxUnavailable", 1)
        if "rollingUpdate" in update_strategy:
            update_strategy["rollingUpdate"].setdefault("maxUnavailable", 0)
            update_strategy["rollingUpdate"].setdefault("maxSurge", 0)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Initialize the server-owned template generation annotation."""
        super().prepare_for_create(obj, ctx)
        annotations = trees.ensure(trees.ensure(obj, "metadata"), "annotations")
        annotations[_TEMPLATE_GENERATION_ANNOTATION] = "1"

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Increment the template generation if the template changes."""
        super().prepare_for_update(new, old, ctx)
        generation = trees.annotations_of(old).get(_TEMPLATE_GENERATION_ANNOTATION, "1")
        keeps_template = trees.at(new, "spec.template") == trees.at(old, "spec.template")
        annotations = trees.ensure(trees.ensure(new, "metadata"), "annotations")
        annotations[_TEMPLATE_GENERATION_ANNOTATION] = (
            generation if keeps_template else str(int(generation) + 1)
        )

    def validate(self, obj: Json) -> Causes:
        selector = trees.at(obj, "spec.selector")
        yield from checks.label_selector("spec.selector", selector)
        # The result is None for an invalid selector, which was reported above.
        if workloads.selector_matches(selector, workloads.template_labels(obj)) is False:
            yield workloads.selector_mismatch(obj)
        if selector is not None:
            yield from workloads.forbid_empty_selector(selector, kind_in_error="daemonset")
        template = trees.dict_at(obj, "spec.template")
        yield from validate_template(template, "spec.template")
        yield from workloads.validate_long_running(template, kind_in_error="DaemonSet")
        yield from workloads.require_non_negative(obj, "minReadySeconds")
        yield from _validate_daemonset_update_strategy(trees.dict_at(obj, "spec.updateStrategy"))
        yield from workloads.require_non_negative(obj, "revisionHistoryLimit")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The selector is immutable; a status update must have non-negative counts."""
        if subresource == "status":
            for key in _DAEMONSET_STATUS_COUNTS:
                yield from checks.at_least(f"status.{key}", trees.at(new, f"status.{key}"), 0)
            yield from workloads.validate_collision_count(new, old)
            return
        yield from checks.immutable(
            "spec.selector", trees.at(new, "spec.selector"), trees.at(old, "spec.selector")
        )


def _validate_daemonset_update_strategy(update_strategy: Json) -> Causes:
    update_type = update_strategy.get("type")
    rolling = update_strategy.get("rollingUpdate")
    if update_type not in _DAEMONSET_UPDATE_TYPES:
        in_go_form = {"Type": update_type or "", "RollingUpdate": rolling}
        yield checks.not_supported(_UPDATE_STRATEGY_PATH, in_go_form, _DAEMONSET_UPDATE_TYPES)
    if update_type != "RollingUpdate":
        return
    unavailable_path = f"{_UPDATE_STRATEGY_PATH}.rollingUpdate.maxUnavailable"
    unavailable = trees.at(rolling, "maxUnavailable") or 0
    surge_path = f"{_UPDATE_STRATEGY_PATH}.rollingUpdate.maxSurge"
    surge = trees.at(rolling, "maxSurge") or 0
    for rule in (workloads.validate_int_or_percent, workloads.at_most_100_percent):
        yield from rule(unavailable_path, unavailable)
        yield from rule(surge_path, surge)
    is_unavailable_zero = workloads.is_zero_or_malformed(unavailable)
    is_surge_zero = workloads.is_zero_or_malformed(surge)
    if is_unavailable_zero and is_surge_zero:
        yield checks.required(unavailable_path, "cannot be 0 when maxSurge is 0")
    elif not is_unavailable_zero and not is_surge_zero:
        yield checks.invalid(surge_path, surge, "may not be set when maxUnavailable is non-zero")


def _controller_cell(obj: Json) -> str:
    """Return the text of the Controller column, such as `statefulset.apps/web`."""
    owner_ref = owners.controller_of(obj)
    if owner_ref is None:
        return cols.NONE
    group, slash, _ = (owner_ref.get("apiVersion") or "").partition("/")
    kind = f"{owner_ref.get('kind')}.{group}" if slash else str(owner_ref.get("kind"))
    return f"{kind.lower()}/{owner_ref.get('name')}"


class ControllerRevisions(Strategy):
    """apps/v1 ControllerRevision."""

    skips_schema_validation = True
    columns = (
        cols.NAME,
        cols.computed("Controller", _controller_cell, "The object that owns the revision."),
        cols.number("Revision", "revision", type="string"),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require a non-negative revision."""
        yield from checks.at_least("revision", obj.get("revision"), 0)

    def validate_create(self, obj: Json) -> Causes:
        """Require `data` to be a JSON object."""
        data = obj.get("data")
        if data is None:
            yield checks.required("data", "data is mandatory")
        elif not isinstance(data, dict):
            yield checks.required("data", "data must be a valid JSON object")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The data is immutable."""
        yield from checks.immutable("data", new.get("data"), old.get("data"))
