"""Generates a short history of requests on one object."""

import json
import re
from dataclasses import field, replace
from random import Random
from typing import Any

from pybernetes.primitives.dataclass import dataclass

from . import free_form
from .edits import OLD_TIME, REMOVE, Edit, edit_of
from .kinds import NAMESPACE, ROTATION, Json, Kind

STEPS = 7
_VERBS = ("update", "replace", "merge", "strategic", "json", "apply", "apply")
_POSTED: dict[str, Json] = {
    "binding": {"apiVersion": "v1", "kind": "Binding", "target": {"kind": "Node", "name": "a"}},
    "eviction": {"apiVersion": "policy/v1", "kind": "Eviction"},
    "token": {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}},
}
_SCALE: Json = {"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 2}}
_OTHER_VERSIONS = {
    "Scale": ("apps/v1", "apps/v1beta2", "extensions/v1beta1", "v1"),
    "Eviction": ("policy/v1beta1", "v1"),
}
_DELETE_OPTIONS = (
    None,
    None,
    {"gracePeriodSeconds": 0},
    {"gracePeriodSeconds": 7},
    {"dryRun": ["All"]},
    *({"propagationPolicy": policy} for policy in ("Foreground", "Orphan", "Background")),
    {"orphanDependents": False},
    {"preconditions": {"uid": "a"}},
    {"kind": "Options"},
)
_SERVICE_EDITS = (
    *((("spec", "type"), each) for each in ("NodePort", "LoadBalancer", "ClusterIP") * 3),
    (("spec",), {"type": "ExternalName", "externalName": "a.example.com"}),
    (
        ("spec",),
        {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]},
    ),
    (("spec", "externalTrafficPolicy"), "Local"),
    (("spec", "ports", 0, "nodePort"), 30001),
    *((("spec", "ports", 0, "port"), each) for each in (80, 81)),
    *((("spec", "ports", 0, "protocol"), each) for each in ("TCP", "UDP")),
    *(
        (("spec", "ports"), [{"name": "a", "port": 80}, {"name": "b", **second}])
        for second in ({"port": 81}, {"port": 80, "protocol": "UDP"})
    ),
)
"""Changes that mostly leave a Service valid, and make the server allocate or release."""
_WIDGET_EDITS = (
    (("spec", "template", "spec"), {"a": {"b": 1}}),
    *((("spec", "template", "spec"), each) for each in (None, "a")),
    *((("spec", "template", "metadata"), each) for each in (None, {"labels": None}, [{"a": 1}])),
    (("spec", "selector", "matchLabels", "app"), {"a": 1}),
    *((("spec", "selector", "matchExpressions"), each) for each in (None, [{"a": 1}], {"a": 1})),
    *((("spec", "minReadySeconds"), each) for each in (1.5, {"a": 1})),
    (("status", "conditions"), [{"type": "a<b"}]),
    *((("status",), each) for each in (None, REMOVE, {"readyReplicas": "a"})),
)
"""Nulls and wrong types. A custom resource is not decoded into types, so they get further."""
_SIZED = {"requests": {"cpu": "500m"}, "limits": {"cpu": "2", "memory": "1Gi"}}
_CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "500m"}}}
_PRIORITIES = {"groupPriorityMinimum": 1, "versionPriority": 1}
_VARIANTS = {
    "Pod": (
        *[Edit(("spec", "containers", 0, "resources"), _SIZED)] * 2,
        Edit(("spec", "nodeName"), "a"),
        Edit(("spec", "schedulingGates"), [{"name": "a"}]),
        Edit(("spec", "initContainers"), [{"name": "b", "image": "a", "restartPolicy": "Always"}]),
    ),
    "APIService": (Edit(("spec",), {"group": "example.com", "version": "v1", **_PRIORITIES}),),
    "CustomResourceDefinition": (Edit(("spec", "versions", 0, "subresources"), {"status": {}}),),
    "PriorityLevelConfiguration": (
        Edit(("spec", "limited", "limitResponse"), {"type": "Queue", "queuing": {"queues": 9}}),
    ),
    "ValidatingWebhookConfiguration": (
        Edit(("webhooks", 0, "clientConfig"), {"service": {"name": "a", "namespace": "a"}}),
    ),
    "Job": (
        Edit(("spec", "completionMode"), "Indexed"),
        Edit(("spec", "template", "metadata", "labels"), {"app": "a"}),
    ),
    "StatefulSet": (
        Edit(("spec", "volumeClaimTemplates"), [{"metadata": {"name": "a"}, "spec": _CLAIM}]),
    ),
}
"""Valid objects to which other rules apply than to the kind's sample."""
_BACKDATE: list[Json] = [
    {"op": "add", "path": "/metadata/managedFields/0/time", "value": OLD_TIME},
    {"op": "add", "path": "/metadata/annotations", "value": {"a": "a"}},
]
"""Makes it visible whether later requests keep this time. A time alone would not be stored."""


@dataclass(frozen=True)
class Step:
    """One request. An `update` edits the server's object; the other verbs edit `body`."""

    verb: str
    body: Any = None
    edits: tuple[Edit, ...] = ()
    subresource: str = ""
    query: dict[str, str] = field(default_factory=dict)
    spelling: str = "compact"
    """A key of `free_form.SPELLINGS`."""

    def __str__(self) -> str:
        query = "&".join(f"{key}={value}" for key, value in self.query.items())
        head = f"{self.verb} {self.subresource}".strip() + f"?{query}".rstrip("?")
        head += "" if self.spelling == "compact" else f" ({self.spelling})"
        if self.verb == "update":
            return " ".join([head, *map(str, self.edits)])
        return f"{head} {json.dumps(self.edited(self.body), separators=(',', ':'))}"

    def sets(self, key_pattern: str, value_pattern: str) -> bool:
        """Whether the step's text gives a value to a key, at any depth.

        The regular expressions match the end of the key and the start of the value's JSON.
        """
        # What is between a key and its value in an `Edit`, in a JSON object, and in a JSON patch.
        separator = '(=|":|","value":)'
        return re.search(f"({key_pattern}){separator}({value_pattern})", str(self)) is not None

    def edited(self, body: Any) -> Any:
        for edit in self.edits:
            body = edit.applied(body)
        return body


def generate(seed: int) -> tuple[Kind, list[Step]]:
    random = Random(seed)
    kind = ROTATION[seed % len(ROTATION)]
    manifest = kind.manifest()
    if kind.name in _VARIANTS and random.random() < 0.4:
        manifest = random.choice(_VARIANTS[kind.name]).applied(manifest)
    if kind.name in free_form.EDITS:
        manifest = free_form.EDITS[kind.name].applied(manifest)
    if not kind.is_stored:
        return kind, [_created(kind, manifest, random) for _ in range(STEPS)]
    first = _created(kind, manifest, random)
    # If the edited object is refused, the plain one is created.
    history = [first, Step("create", manifest)]
    if random.random() < 0.5:
        # The order of the client's and a controller's entry depends on the clock.
        second = [{**_BACKDATE[0], "path": "/metadata/managedFields/1/time"}] * kind.has_controller
        history.append(Step("json", _BACKDATE + second))
    if random.random() < 0.5:
        manifest = replace(first, edits=first.edits[:1]).edited(manifest)
    for _ in range(STEPS):
        step, edited = _step(kind, manifest, random)
        history.append(_with_mistakes(kind, step, random))
        if random.random() < 0.3 and (edited.get("metadata") or {}).get("name"):
            manifest = edited
    if kind.name in free_form.EDITS:
        spellings = list(free_form.SPELLINGS)
        history = [replace(step, spelling=random.choice(spellings)) for step in history]
    return kind, history


def _created(kind: Kind, manifest: Json, random: Random) -> Step:
    edits = tuple(edit_of(kind.type, manifest, random) for _ in range(random.choice((1, 1, 2))))
    if kind.name == "Service" and random.random() < 0.5:
        edits = (Edit(*random.choice(_SERVICE_EDITS)), *edits[1:])
    if kind.is_stored and random.random() < 0.1:
        edits += (Edit(("metadata", "name"), REMOVE), Edit(("metadata", "generateName"), "a-"))
        return Step("create", manifest, edits, query={"dryRun": "All"})
    is_applied = kind.is_stored and random.random() < 0.3
    return _with_mistakes(kind, Step("apply" if is_applied else "create", manifest, edits), random)


def _step(kind: Kind, manifest: Json, random: Random) -> tuple[Step, Json]:
    """Return a request, and the client's manifest with its edit."""
    if random.random() < 0.07:
        return Step("delete", random.choice(_DELETE_OPTIONS)), manifest
    part = random.choice([*kind.subresources, ""]) if random.random() < 0.6 else ""
    type_ = kind.subresources.get(part, kind.type)
    metadata = {"name": kind.manifest()["metadata"]["name"]}
    if part in _POSTED:
        body = {**_POSTED[part], "metadata": metadata}
        return Step("create", body, (edit_of(type_, body, random),), part), manifest
    body = {**_SCALE, "metadata": metadata} if part == "scale" else manifest
    below = "status" if part in ("status", "approval") and random.random() < 0.85 else ""
    edit = edit_of(type_, body, random, below)
    verb = random.choice(_VERBS)
    if part == "ephemeralcontainers" and random.random() < 0.7:
        edit = Edit(("spec", "ephemeralContainers", 0), {"name": random.choice("ab"), "image": "a"})
    if part == "resize" and random.random() < 0.7:
        edit = _resize(type_, random)
    if kind.name == "Service" and not part and random.random() < 0.6:
        edit = Edit(*random.choice(_SERVICE_EDITS))
    if kind.name == "Widget" and part != "scale" and random.random() < 0.4:
        edit = Edit(*random.choice(_WIDGET_EDITS))
    edited = manifest if part == "scale" else edit.applied(body)
    if verb == "json":
        operation = "remove" if edit.value == REMOVE else random.choice(("add", "add", "replace"))
        operations = [{"op": operation, "path": edit.pointer, "value": edit.value}]
        return Step(verb, operations, subresource=part), edited
    if verb in ("merge", "strategic", "apply") and random.random() < 0.6:
        head = {key: body[key] for key in ("apiVersion", "kind")} if verb == "apply" else {}
        patch = {**head, **edit.fragment(body)}
        edits = (Edit(("metadata", "name"), metadata["name"]),) if head else ()
        return Step(verb, patch, edits, part), edited
    if part == "scale" and verb != "update" and random.random() < 0.2:
        return Step(verb, manifest, (Edit(("spec", "replicas"), 3),), part), manifest
    return Step(verb, body, (edit,), part), edited


def _resize(pod: Any, random: Random) -> Edit:
    container = pod.fields["spec"].type.fields["containers"].type
    edit = edit_of(container, {}, random, "resources")
    return Edit(("spec", "containers", 0, *edit.path), edit.value)


def _with_mistakes(kind: Kind, step: Step, random: Random) -> Step:
    """Add options, and sometimes what real clients get wrong."""
    query = {"fieldManager": random.choice("aab")}
    if step.verb == "apply" and random.random() < 0.5:
        query["force"] = "true"
    if random.random() < 0.1:
        query["dryRun"] = "All"
    if random.random() < 0.1:
        query["fieldValidation"] = random.choice(("Strict", "Ignore"))
    if step.verb == "delete":
        # Kubernetes would ignore the query beside a body; see the row "DELETE".
        return replace(step, query={"dryRun": "All"} if "dryRun" in query and not step.body else {})
    if step.verb == "json" or random.random() > 0.12:
        return replace(step, query=query)
    own = kind.subresources.get(step.subresource, kind.type).short_name
    mistakes = (
        *((("kind",), other) for other in (REMOVE, "ConfigMap", "Other", kind.name)),
        *((("apiVersion",), other) for other in _OTHER_VERSIONS.get(own, ("v1", "apps/v1"))),
        *((("apiVersion",), other) for other in (REMOVE, "example.com/v9")),
        *((("metadata", "namespace"), other) for other in (NAMESPACE, "other")),
        *((("metadata", "resourceVersion"), other) for other in ("1", "0", REMOVE)),
        (("metadata", "uid"), "a"),
        (("metadata", "managedFields"), []),
        (("unknown",), 1),
    )
    return replace(step, query=query, edits=(*step.edits, Edit(*random.choice(mistakes))))
