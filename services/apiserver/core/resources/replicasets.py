"""apps/v1 ReplicaSet and v1 ReplicationController.

Source: Kubernetes pkg/registry/apps/replicaset, pkg/registry/core/replicationcontroller.
"""

from collections.abc import Mapping

from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy, selectable
from ..rules import checks
from ..rules.checks import Causes
from . import workloads
from .podspec import default_template, validate_template


class ReplicaSets(Strategy):
    """apps/v1 ReplicaSet."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.number("Desired", "spec.replicas"),
        cols.number("Current", "status.replicas"),
        cols.number("Ready", "status.readyReplicas"),
        cols.AGE,
        *cols.of_template("spec.template.spec"),
        cols.of_selector("spec.selector"),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template."""
        default_template(obj)

    def validate(self, obj: Json) -> Causes:
        yield from workloads.require_non_negative(obj, "replicas", "minReadySeconds")
        # Kubernetes' error message says "deployment" for a ReplicaSet too.
        yield from workloads.validate_selector(obj, kind_in_error="deployment")
        yield from workloads.validate_selected_template(obj, kind_in_error="ReplicaSet")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The selector is immutable; a status update must have consistent replica counts."""
        if subresource == "status":
            yield from _validate_status(new)
            return
        yield from checks.immutable(
            "spec.selector", trees.at(new, "spec.selector"), trees.at(old, "spec.selector")
        )


class ReplicationControllers(Strategy):
    """v1 ReplicationController: a ReplicaSet whose selector is a map."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    field_paths = selectable("status.replicas")
    columns = (
        *ReplicaSets.columns[:-1],  # all but its Selector column
        cols.computed(
            "Selector",
            lambda obj: cols.label_text(trees.dict_at(obj, "spec.selector")),
            "Label selector for the managed pods.",
            wide=True,
        ),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template, and the selector and labels from the template's labels."""
        default_template(obj)
        workloads.default_labels(obj)
        if (pod_labels := workloads.template_labels(obj)) and not obj["spec"].get("selector"):
            obj["spec"]["selector"] = dict(pod_labels)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        super().prepare_for_update(new, old, ctx)
        # `default` copies the template's labels, but a status update's body may lack a template.
        workloads.default_labels_unless_deleted(new)

    def validate(self, obj: Json) -> Causes:
        yield from workloads.require_non_negative(obj, "minReadySeconds")
        selector = trees.dict_at(obj, "spec.selector")
        pod_labels = workloads.template_labels(obj)
        if not selector:
            yield checks.required("spec.selector")
        yield from workloads.require_non_negative(obj, "replicas")
        template = trees.at(obj, "spec.template")
        if template is None:
            yield checks.required("spec.template")
            return
        if any(pod_labels.get(key) != value for key, value in selector.items()):
            yield workloads.selector_mismatch(obj)
        yield from validate_template(template, "spec.template")
        yield from workloads.validate_long_running(template, kind_in_error="ReplicationController")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the replica counts of a status update."""
        if subresource == "status":
            yield from _validate_status(new)

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Add the `status.replicas` field selector."""
        replicas = str(trees.int_at(obj, "status.replicas"))
        return {**super().selectable_fields(obj), "status.replicas": replicas}


def _validate_status(obj: Json) -> Causes:
    counts = ("fullyLabeledReplicas", "readyReplicas", "availableReplicas")
    status = trees.dict_at(obj, "status")
    yield from workloads.validate_status_counts(
        status, *counts, ready_name_in_error="readyReplicas"
    )
