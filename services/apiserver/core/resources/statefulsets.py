"""apps/v1 StatefulSet, DaemonSet and ControllerRevision.

Each class is the `Strategy` of one kind: its defaults, its validation and its columns for
`kubectl get`. Objects are plain JSON. `trees.members` and `trees.items` read the dict or list at a
dotted path (empty if it is missing), and `trees.ensure` returns a child dict, adding it if needed.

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

_STATEFUL_MUTABLE = (
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
)
_POD_MANAGEMENT_POLICIES = ("OrderedReady", "Parallel")
_RETENTIONS = ("Retain", "Delete")
_STRATEGY = "spec.updateStrategy"
_DAEMON_STRATEGIES = ("RollingUpdate", "OnDelete")
_TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"
_DAEMON_COUNTS = (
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

    name_rule = staticmethod(names.dns1123_label)
    skips_schema_validation = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.computed("Ready", workloads.ready, "Ready replicas out of desired replicas."),
        cols.AGE,
        *cols.of_template("spec.template.spec"),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template, the update strategy and the PVC retention policy."""
        default_template(obj)
        spec = trees.ensure(obj, "spec")
        strategy = trees.ensure(spec, "updateStrategy")
        if not strategy.get("type"):
            strategy["type"] = "RollingUpdate"
            trees.ensure(strategy, "rollingUpdate")
        if strategy["type"] == "RollingUpdate" and "rollingUpdate" in strategy:
            strategy["rollingUpdate"].setdefault("partition", 0)
        for pvc_template in trees.items(spec, "volumeClaimTemplates"):
            pvc_template |= {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
        retention = trees.ensure(spec, "persistentVolumeClaimRetentionPolicy")
        retention.setdefault("whenDeleted", "Retain")
        retention.setdefault("whenScaled", "Retain")

    def validate(self, obj: Json) -> Causes:
        spec = trees.members(obj, "spec")
        policy = spec.get("podManagementPolicy") or ""
        if policy not in _POD_MANAGEMENT_POLICIES:
            text = "must be 'OrderedReady' or 'Parallel'"
            yield checks.invalid("spec.podManagementPolicy", policy, text)
        yield from _validate_stateful_strategy(trees.members(spec, "updateStrategy"))
        retention = trees.members(spec, "persistentVolumeClaimRetentionPolicy")
        for key in ("whenDeleted", "whenScaled"):
            if retention.get(key) not in _RETENTIONS:
                path = f"spec.persistentVolumeClaimRetentionPolicy.{key}"
                yield checks.not_supported(path, retention.get(key) or "", _RETENTIONS)
        yield from workloads.validate_counts(obj, "replicas", "minReadySeconds", "ordinals.start")
        yield from workloads.validate_selector(obj, "statefulset")
        yield from workloads.validate_pods(
            _with_effective_template(obj), "StatefulSet", invalid_selector_detail=""
        )
        # Require restartPolicy Always and no deadline. `validate_pods` checks that only if the
        # selector is valid, but a StatefulSet needs the check in either case.
        yield from workloads.validate_long_running(trees.members(spec, "template"), "StatefulSet")

    def validate_create(self, obj: Json) -> Causes:
        """Validate serviceName and volumeClaimTemplates, which are immutable afterwards."""
        if name := trees.text(obj, "spec.serviceName"):
            yield from checks.named("spec.serviceName", name, names.dns1123_label)
        for path, pvc_template in trees.indexed(obj, "spec.volumeClaimTemplates"):
            yield from validate_claim_spec(trees.members(pvc_template, "spec"), f"{path}.spec")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changes outside of the mutable spec fields; validate a status update's counts."""
        if subresource == "status":
            counts = ("readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas")
            status = trees.members(new, "status")
            ready_field = "status.readyReplicas"
            yield from workloads.validate_status_counts(status, *counts, ready_field=ready_field)
            yield from workloads.validate_collision_count(new, old)
            return
        after = trees.without(trees.members(new, "spec"), *_STATEFUL_MUTABLE)
        before = trees.without(trees.members(old, "spec"), *_STATEFUL_MUTABLE)
        if after != before:
            fields_text = ", ".join(f"'{name}'" for name in _STATEFUL_MUTABLE[:-1])
            yield checks.forbidden(
                "spec",
                f"updates to statefulset spec for fields other than {fields_text} and "
                f"'{_STATEFUL_MUTABLE[-1]}' are forbidden",
            )


def _validate_stateful_strategy(strategy: Json) -> Causes:
    kind = strategy.get("type")
    rolling = strategy.get("rollingUpdate")
    field = _STRATEGY
    if kind == "OnDelete":
        if rolling is not None:
            text = "only allowed for updateStrategy 'RollingUpdate'"
            yield checks.invalid(f"{field}.rollingUpdate", rolling, text)
    elif kind != "RollingUpdate":
        value = {"Type": kind or "", "RollingUpdate": rolling}  # with Go's field names
        yield checks.invalid(field, value, "must be 'RollingUpdate' or 'OnDelete'")
    elif rolling is not None:
        path = f"{field}.rollingUpdate.maxUnavailable"
        max_unavailable = rolling.get("maxUnavailable")
        yield from checks.at_least(f"{field}.rollingUpdate.partition", rolling.get("partition"), 0)
        yield from workloads.validate_int_or_percent(path, max_unavailable)
        if workloads.is_zero(max_unavailable):
            yield checks.invalid(path, max_unavailable, "cannot be 0")
        yield from workloads.at_most_100_percent(path, max_unavailable)


def _with_effective_template(obj: Json) -> Json:
    """Return the StatefulSet with its pod template as the controller completes it.

    The volumeClaimTemplates become volumes; hostname and subdomain are dropped.
    """
    spec = trees.members(obj, "spec")
    template = trees.members(obj, "spec.template")
    pod_spec = trees.without(trees.members(template, "spec"), "hostname", "subdomain")
    pvc_names = [
        trees.name_of(pvc_template) for pvc_template in trees.items(spec, "volumeClaimTemplates")
    ]
    if pvc_names:
        pvc_volumes = [
            {"name": name, "persistentVolumeClaim": {"claimName": name}}
            for name in dict.fromkeys(pvc_names)
        ]
        others = [
            volume
            for volume in trees.items(pod_spec, "volumes")
            if volume.get("name") not in pvc_names
        ]
        pod_spec["volumes"] = [*pvc_volumes, *others]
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
            lambda obj: cols.label_text(trees.members(obj, "spec.template.spec.nodeSelector")),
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
        annotations.setdefault(_TEMPLATE_GENERATION, "0")
        strategy = trees.ensure(trees.ensure(obj, "spec"), "updateStrategy")
        if strategy.setdefault("type", "RollingUpdate") == "RollingUpdate":
            trees.ensure(strategy, "rollingUpdate").setdefault("maxUnavailable", 1)
        if "rollingUpdate" in strategy:
            strategy["rollingUpdate"].setdefault("maxUnavailable", 0)
            strategy["rollingUpdate"].setdefault("maxSurge", 0)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Initialize the server-owned template generation annotation."""
        super().prepare_for_create(obj, ctx)
        annotations = trees.ensure(trees.ensure(obj, "metadata"), "annotations")
        annotations[_TEMPLATE_GENERATION] = "1"

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Increment the template generation if the template changes."""
        super().prepare_for_update(new, old, ctx)
        generation = trees.annotations_of(old).get(_TEMPLATE_GENERATION, "1")
        is_same = trees.at(new, "spec.template") == trees.at(old, "spec.template")
        annotations = trees.ensure(trees.ensure(new, "metadata"), "annotations")
        annotations[_TEMPLATE_GENERATION] = generation if is_same else str(int(generation) + 1)

    def validate(self, obj: Json) -> Causes:
        selector = trees.at(obj, "spec.selector")
        yield from checks.label_selector("spec.selector", selector)
        # `matches` returns None for an invalid selector, which was reported above.
        if workloads.matches(selector, workloads.template_labels(obj)) is False:
            yield workloads.selector_mismatch(obj)
        if selector is not None:
            yield from workloads.forbid_empty_selector(selector, "daemonset")
        template = trees.members(obj, "spec.template")
        yield from validate_template(template, "spec.template")
        yield from workloads.validate_long_running(template, "DaemonSet")
        yield from workloads.validate_counts(obj, "minReadySeconds")
        yield from _validate_daemon_strategy(trees.members(obj, "spec.updateStrategy"))
        yield from workloads.validate_counts(obj, "revisionHistoryLimit")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The selector is immutable; a status update must have non-negative counts."""
        if subresource == "status":
            for key in _DAEMON_COUNTS:
                yield from checks.at_least(f"status.{key}", trees.at(new, f"status.{key}"), 0)
            yield from workloads.validate_collision_count(new, old)
            return
        yield from checks.immutable(
            "spec.selector", trees.at(new, "spec.selector"), trees.at(old, "spec.selector")
        )


def _validate_daemon_strategy(strategy: Json) -> Causes:
    kind = strategy.get("type")
    rolling = strategy.get("rollingUpdate")
    if kind not in _DAEMON_STRATEGIES:
        value = {"Type": kind or "", "RollingUpdate": rolling}
        yield checks.not_supported(_STRATEGY, value, _DAEMON_STRATEGIES)
    if kind != "RollingUpdate":
        return
    unavailable_path = f"{_STRATEGY}.rollingUpdate.maxUnavailable"
    unavailable = trees.at(rolling, "maxUnavailable") or 0
    surge_path = f"{_STRATEGY}.rollingUpdate.maxSurge"
    surge = trees.at(rolling, "maxSurge") or 0
    for rule in (workloads.validate_int_or_percent, workloads.at_most_100_percent):
        yield from rule(unavailable_path, unavailable)
        yield from rule(surge_path, surge)
    if workloads.is_zero(unavailable) and workloads.is_zero(surge):
        yield checks.required(unavailable_path, "cannot be 0 when maxSurge is 0")
    elif not workloads.is_zero(unavailable) and not workloads.is_zero(surge):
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
