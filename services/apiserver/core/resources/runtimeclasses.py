"""node.k8s.io/v1 RuntimeClass.

Source: Kubernetes pkg/registry/node/runtimeclass, pkg/apis/node/validation.
"""

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes
from .requirements import validate_resources
from .scheduling import validate_toleration


class RuntimeClasses(Strategy):
    """node.k8s.io/v1 RuntimeClass."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    creates_on_update = True
    needs_resource_version = True
    columns = (cols.NAME, cols.at("Handler", "handler"), cols.AGE)

    def validate(self, obj: Json) -> Causes:
        """Validate the handler, overhead and scheduling."""
        yield from checks.named("handler", obj.get("handler"), names.dns1123_label_errors)
        if obj.get("overhead") is not None:
            limits = trees.dict_at(obj, "overhead.podFixed")
            yield from validate_resources({"limits": limits}, "overhead", claims=())
        yield from checks.labels(
            "scheduling.nodeSelector", trees.dict_at(obj, "scheduling.nodeSelector")
        )
        tolerations = trees.list_at(obj, "scheduling.tolerations")
        for path, toleration in trees.indexed(obj, "scheduling.tolerations"):
            yield from validate_toleration(toleration, path)
        seen: list[Json] = []
        for index, toleration in enumerate(tolerations):
            # tolerationSeconds does not count when looking for duplicates. Kubernetes' error
            # message does show it, and uses Go's field names.
            value = checks.with_go_names(
                toleration, Key="key", Operator="operator", Value="value", Effect="effect"
            )
            if value in seen:
                seconds = {"TolerationSeconds": toleration.get("tolerationSeconds")}
                yield checks.duplicate(f"scheduling.tolerations[{index}]", value | seconds)
            seen.append(value)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The handler is immutable."""
        yield from checks.immutable("handler", new.get("handler"), old.get("handler"))
