"""The kinds that need little more than the columns that `kubectl get` shows."""

from collections.abc import Callable

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy
from ..rules.checks import Causes
from .podspec import default_template, validate_template


def _health_field(member: str) -> Callable[[Json], str]:
    """Return a function that reads one field of a component's Healthy condition."""

    def cell(component: Json) -> str:
        condition = conditions.get(trees.list_at(component, "conditions"), "Healthy")
        return (condition or {}).get(member) or ""

    return cell


def _status_cell(component: Json) -> str:
    status = _health_field("status")(component)
    return {"True": "Healthy", "": "Unknown"}.get(status, "Unhealthy")


class ComponentStatuses(Strategy):
    """v1 ComponentStatus."""

    columns = (
        cols.NAME,
        cols.computed("Status", _status_cell, "Whether the component is healthy."),
        cols.computed("Message", _health_field("message"), "Message from the health check."),
        cols.computed("Error", _health_field("error"), "Error from the health check."),
    )


class ServiceAccounts(Strategy):
    """v1 ServiceAccount."""

    skips_schema_validation = True
    columns = (cols.NAME, cols.AGE)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Keep only the name of each Secret reference, since the namespace is implied."""
        for secret in trees.list_at(obj, "secrets"):
            for key in [key for key in secret if key != "name"]:
                del secret[key]

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        self.prepare_for_create(new, ctx)


class PodTemplates(Strategy):
    """v1 PodTemplate."""

    skips_schema_validation = True
    has_generation = True
    columns = (
        cols.NAME,
        # Containers and Images, shown here even without `-o wide`.
        *(
            cols.Column(column.name, column.value, description=column.description)
            for column in cols.of_template("template.spec")
        ),
        cols.computed(
            "Pod Labels",
            lambda obj: cols.label_text(trees.dict_at(obj, "template.metadata.labels")),
            "Labels of the pods.",
        ),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template."""
        default_template(obj, "template.spec")

    def validate(self, obj: Json) -> Causes:
        yield from validate_template(trees.dict_at(obj, "template"), "template")
