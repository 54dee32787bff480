"""The part of `known` that is about pods and workloads."""

import re
from typing import Any

from .histories import Step
from .kinds import Json, Kind
from .masks import is_stored_again

_RESIZED = "only cpu and memory resources"
_OTHER_RESOURCE = re.compile(r'"(example.com/a|hugepages-2Mi)"')
_ANNOTATION_FIELD = re.compile(r"metadata\.annotations[.[](?P<prefix>[\w.]+)/")
_TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"


def diverges(kind: Kind, step: Step, ours: Json, real: Json) -> bool:
    """Whether a known difference leaves the servers with different objects."""
    if "Pod Overhead set without" in real["body"].get("message", ""):
        return '"overhead":{}' in str(step)  # row "Empty values"
    if step.subresource == "resize" and ours["code"] != real["code"]:
        if "claims" in str(step):
            return _RESIZED in str((ours, real))  # row "Resize"
        # versions.md: up to 1.34, a container without limits or requests can get any
        return (
            real["code"] == 200
            and bool(_OTHER_RESOURCE.search(str(step)))
            and _RESIZED in str(ours)
        )
    if real["body"].get("spec", {}).get("resources") == {} and kind.name == "Pod":
        classes = [it["body"].get("status", {}).get("qosClass") for it in (ours, real)]
        if classes[0] != classes[1] == "BestEffort":
            return True  # versions.md: up to 1.34
    if step.verb == "apply" and re.search(
        r"'f:volumes': {'k:[^']*': {'f:image': {'f:pull", str(ours)
    ):
        return True  # all that is left of a default pullPolicy; see `_without_image_defaults`
    if kind.name == "CronJob" and step.subresource and (ours["code"], real["code"]) == (422, 200):
        return "standard finalizer name" in str(ours)  # row "Status writes"
    if step.subresource == "eviction" and (ours["code"], real["code"]) == (201, 404):
        return True  # row "Order of errors": both delete the pod
    if step.subresource == "eviction" and (ours["code"], real["code"]) == (201, 422):
        return "metadata.annotations" in real["body"]["message"]  # the same row
    if kind.name != "PersistentVolumeClaim" and _has_foreign_data_source(step):
        return True  # versions.md: "What is stored"
    is_pod_status = (kind.name, step.subresource) == ("Pod", "status")
    if is_pod_status and _only_kubernetes_refuses_stored_annotations(step, ours, real):
        return True  # row "Status writes"
    has_fractional_time = step.sets("emplate.*(Timestamp|Time)", r' ?"[^"]*\.5')
    if has_fractional_time and _sees_change(ours["body"], real["body"]):
        return True  # row "Empty values"
    if kind.name not in ("Job", "ReplicationController") or {ours["code"], real["code"]} != {200}:
        return False
    # Row "Defaults on reads": Kubernetes stores default labels with the next write.
    labels = real["body"]["metadata"].get("labels")
    template = real["body"].get("spec", {}).get("template", {})
    is_default = labels and labels == template.get("metadata", {}).get("labels")
    return bool(is_default) and is_stored_again(
        *(_without_image_defaults(it["body"]) for it in (ours, real))
    )


def _has_foreign_data_source(step: Step) -> bool:
    """Whether a step gives a `dataSourceRef` a namespace, in an object or by a path."""
    pattern = r'dataSourceRef(/namespace(=|","value":)|(=|":|","value":){[^{}]*"namespace": ?)"[^"]'
    return re.search(pattern, str(step)) is not None


def _only_kubernetes_refuses_stored_annotations(step: Step, ours: Json, real: Json) -> bool:
    """Whether all of Kubernetes' additional errors are about annotations that a step leaves."""

    def fields(response: Json) -> set[str]:
        causes = response["body"].get("details", {}).get("causes", ())
        return {cause.get("field", "") for cause in causes}

    def is_stored_annotation(field: str) -> bool:
        annotation = _ANNOTATION_FIELD.match(field)
        return annotation is not None and annotation["prefix"] not in str(step)

    additional = fields(real) - fields(ours)
    return bool(additional) and all(map(is_stored_annotation, additional))


def _sees_change(ours: Json, real: Json) -> bool:
    """Whether only Kubernetes takes a template for changed, by a fraction of a second."""
    if real.get("reason") == "Invalid":
        immutable = r"spec\.template: Invalid|spec: Forbidden"
        return bool(re.search(immutable, str(real))) and not re.search(immutable, str(ours))
    generations = [it.get("metadata", {}).get("generation", 0) for it in (ours, real)]
    return bool(generations[1] == generations[0] + 1)


def _causes(kind: Kind, found: list[Json]) -> list[Json]:
    """Return the causes of an error without what has changed after 1.34."""
    if kind.name == "Pod" and any(_RESIZED in it.get("message", "") for it in found):
        # It was reported only if there was no other cause, and always for the whole spec.
        others = [it for it in found if _RESIZED not in it["message"]]
        forbidden = {"field": "spec", "reason": "FieldValueForbidden"}
        has_other = any(it["field"] != "metadata.uid" for it in others)
        return others if has_other else [*others, forbidden]
    for cause in found if kind.name == "Pod" else ():  # this one was reported for `name`
        cause["field"] = re.sub(
            r"(Statuses\[\d+\])\.resourceClaimName", r"\1.name", cause.get("field", "")
        )
    for cause in found if kind.name == "StatefulSet" else ():  # Kubernetes iterates over a map
        cause["field"] = re.sub(r"volumes\[\d+\]", "volumes[]", cause.get("field", ""))
    changed = {"reason": "FieldValueInvalid"}  # a Job's changed startTime was Required
    return [it | changed if "for unsuspended job" in it.get("message", "") else it for it in found]


def comparable(kind: Kind, body: Json) -> Json:
    """Return a copy of a response's body without the parts that differ on purpose."""
    copy: Json = _without_image_defaults(body)
    if details := copy.get("details"):
        details["causes"] = _causes(kind, details.get("causes", []))
    if kind.name == "DaemonSet":  # row "Internal types"
        for row in copy.get("rows") or ():
            row["object"]["metadata"].setdefault("annotations", {}).pop(_TEMPLATE_GENERATION, None)
    return copy


def _without_image_defaults(tree: Any) -> Any:
    """versions.md: up to 1.34, managedFields also name a dropped image volume's pullPolicy."""
    if isinstance(tree, list):
        return [_without_image_defaults(item) for item in tree]
    if not isinstance(tree, dict):
        return tree
    if "f:pullPolicy" in tree or "f:reference" in tree:
        return {key: tree[key] for key in tree.keys() & {"f:reference"}}
    return {key: _without_image_defaults(value) for key, value in tree.items()}
