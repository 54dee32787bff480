"""The kinds under test: their schemas, subresources and valid samples."""

from pathlib import Path
from typing import Any

from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme
from pybernetes.schema.types import Type
from tests.support.paths import ROOT
from tests.support.sample_kinds import SampleKind, sample_kinds

from .settling import SETTLED

Json = dict[str, Any]

NAMESPACE = "home"
WIDGETS = "differential.example.com/v1/widgets"
"""A custom resource, whose edits follow the schema of a ReplicaSet."""
WITHOUT_PEER = ("autoscaling.k8s.io/", "admissionregistration.k8s.io/v1/mutatingadmissionpolic")
"""kube-apiserver 1.34 does not serve these."""
WEIGHTS = {"pods": 8, "services": 6, "deployments": 3, "jobs": 3, "statefulsets": 2, "widgets": 3}
"""Large schemas, and those with the most rules, get more of the seeds."""
_STREAMS = ("attach", "exec", "log", "portforward", "proxy")

_OPEN = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
_TEXT = {"type": "string"}
_INTEGER = {"type": "integer"}
_LABELS = {"type": "object", "additionalProperties": _TEXT}
_TEMPLATE = {
    "metadata": {"type": "object", "properties": {"labels": _LABELS, "name": _TEXT}},
    "spec": {"x-kubernetes-preserve-unknown-fields": True},
}
_SELECTOR = {
    "matchLabels": _LABELS,
    "matchExpressions": {"type": "array", "nullable": True, "items": {"type": "object"}},
}
_SPEC = {
    "replicas": _INTEGER,
    "minReadySeconds": {**_INTEGER, "default": 5},
    "selector": {"type": "object", "properties": _SELECTOR},
    "template": {"type": "object", "properties": _TEMPLATE},
}
_CONDITIONS = {
    "type": "array",
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["type"],
    "items": {**_OPEN, "properties": {"type": {**_TEXT, "default": "Ready"}, "status": _TEXT}},
}
_STATUS = {"conditions": _CONDITIONS, "readyReplicas": {**_INTEGER, "default": 0}}
_PROPERTIES = {
    "spec": {**_OPEN, "properties": _SPEC},
    "status": {**_OPEN, "properties": _STATUS, "default": {"observedGeneration": -1}},
}
"""The shapes that real CRDs have: open, closed, untyped and nullable fields, and defaults."""
_SCALE = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
WIDGET_CRD = {
    "metadata": {"name": "widgets.differential.example.com"},
    "spec": {
        "group": "differential.example.com",
        "names": {"kind": "Widget", "plural": "widgets"},
        "scope": "Namespaced",
        "versions": [
            {
                **{"name": "v1", "served": True, "storage": True},
                "schema": {"openAPIV3Schema": {"type": "object", "properties": _PROPERTIES}},
                "subresources": {"status": {}, "scale": _SCALE},
            }
        ],
    },
}


@dataclass(frozen=True)
class Kind:
    sample: SampleKind
    name: str
    type: Type
    subresources: dict[str, Type]
    """The type of each subresource's body."""
    is_stored: bool

    @property
    def collection(self) -> str:
        return self.sample.collection(NAMESPACE)

    @property
    def has_controller(self) -> bool:
        """Whether the API server itself writes the status, a moment after each change."""
        return self.name in SETTLED

    def manifest(self, number: int = 1) -> Json:
        obj = self.sample.make(number, NAMESPACE)
        obj["metadata"] = {key: value for key, value in obj["metadata"].items() if value}
        return {"apiVersion": self.sample.group_version, "kind": self.name, **obj}


def _kind(sample: SampleKind) -> Kind:
    is_custom = sample.resource == WIDGETS
    known = scheme.load()
    group, _, version = sample.group_version.rpartition("/")
    key = ("apps", "v1", "replicasets") if is_custom else (group, version, sample.plural)
    served = known.by_plural(*key)
    assert served is not None
    subresources = {
        name: type_
        for name, each in served.subresources.items()
        if name not in _STREAMS and (type_ := known.kind(each.group, each.version, each.kind))
    }
    name = "Widget" if is_custom else served.resource.kind
    return Kind(sample, name, served.type, subresources, "watch" in served.verbs)


KINDS = [
    _kind(sample)
    for file in (ROOT / "tests/conformance/kinds.yaml", Path(__file__).with_name("kinds.yaml"))
    for sample in sample_kinds(file)
    if not sample.resource.startswith(WITHOUT_PEER)
]
ROTATION = [kind for kind in KINDS for _ in range(WEIGHTS.get(kind.sample.plural, 1))]
"""As many consecutive seeds cover every kind."""
