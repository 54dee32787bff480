"""Client-side `kubectl apply`: the last-applied-configuration annotation.

On switching to server-side apply as the field manager "kubectl", the fields in the annotation are
taken over without conflicts. The annotation is kept up to date for switching back.
Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/
lastapplied{manager,updater}.go.
"""

import json
from typing import Final

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.schema import apply, fieldsets
from pybernetes.schema.managed import Conflict
from pybernetes.schema.shapes import of_type
from pybernetes.schema.types import Type

from .. import trees
from ..meta import ANNOTATIONS_BYTES_MAX

MANAGER: Final = "kubectl"

_ESCAPED: Final = {ord(character): f"\\u{ord(character):04x}" for character in "<>&\u2028\u2029"}
"""The characters that Go's JSON encoder escapes."""


def remaining_conflicts(type_: Type, live: Json, conflicts: list[Conflict]) -> list[Conflict]:
    """Drop the conflicts on fields that still have their last-applied values."""
    try:
        last_applied = json.loads(trees.annotations_of(live).get(well_known.LAST_APPLIED) or "")
        if last_applied.get("apiVersion") != live.get("apiVersion"):
            return conflicts
        shape = of_type(type_)
        comparison = apply.compare(shape, last_applied, live)
        unchanged = fieldsets.difference(apply.fields_of(shape, last_applied), comparison.changed)
    except ValueError, AttributeError, TypeError:  # invalid JSON, or not an object of this kind
        return conflicts
    # kubectl may take over the last-applied fields that were neither changed nor removed since.
    allowed = set(fieldsets.paths(fieldsets.difference(unchanged, comparison.removed)))
    return [conflict for conflict in conflicts if conflict.path not in allowed]


def with_last_applied(tree: Json, config: Json) -> Json:
    """Return the object with `config`, the applied manifest, as its last-applied annotation.

    An object without that annotation does not get one. The annotation is dropped if it would make
    the annotations too large.
    """
    annotations = trees.annotations_of(tree)
    if not annotations.get(well_known.LAST_APPLIED):
        return tree
    metadata = trees.dict_at(config, "metadata")
    if isinstance(metadata.get("annotations"), dict):
        other_annotations = trees.without(metadata["annotations"], well_known.LAST_APPLIED)
        config = {**config, "metadata": {**metadata, "annotations": other_annotations}}
    text = json.dumps(config, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    annotations = {**annotations, well_known.LAST_APPLIED: text.translate(_ESCAPED) + "\n"}
    if trees.bytes_of(annotations) > ANNOTATIONS_BYTES_MAX:
        del annotations[well_known.LAST_APPLIED]
    return {**tree, "metadata": {**tree["metadata"], "annotations": annotations}}
