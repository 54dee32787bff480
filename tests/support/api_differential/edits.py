"""Edits of one field of an object, derived from its schema."""

import copy
import json
import re
from random import Random
from typing import Any

from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.types import ZERO, Field, Scalar, Type

from .kinds import NAMESPACE, Json

REMOVE = "<remove>"
OLD_TIME = "2020-01-02T03:04:05Z"

_FORMS = {
    "quantity": ("1Gi", "1073741824", "1024Mi", 1, "1000m", "1e0", "500m", 0.5, "0", "2Gi"),
    "time": (OLD_TIME, "2020-01-02T05:04:05.5+02:00"),
    "microtime": ("2020-01-02T03:04:05.000006Z",),
    "duration": ("90s", "0s"),
    "intorstring": (0, 1, 8080, "http", "50%"),
    "raw": ({}, {"a": [1, None]}),
    "strings": (["a"], []),
}
_TEXTS = {
    r"clusterIPs?": ("None", "10.96.0.20", "10.96.0.21"),
    r"(?i).*cidrs?|except|.*SourceRanges": ("10.8.0.0/24", "10.8.0.0/25"),
    r"ips?|.*IPs?|address(es)?|nameservers": ("10.1.2.3", "10.1.2.4"),
    r"fieldPath": ("metadata.name", "spec.nodeName"),
    r"restartPolicy": ("Always", "Never", "NotRequired"),
    r"resourceName": ("cpu", "memory"),
    r".*[pP]ath|nonResourceURLs": ("/a", "b"),
    r"status": ("True", "False"),
    r"operator": ("In", "Exists"),
    r"apiVersions?": ("v1", "apps/v1"),
    r"apiGroups?|group": ("", "apps"),
    r"namespace": (NAMESPACE, "a"),
    r"finalizers|driver(Name)?|.*Class|.*[cC]ontroller|managedBy": ("example.com/a", "example.com"),
    r"requests?": ("gpu", "a"),
    r"url": ("https://127.0.0.1/a",),
    r"expression|rule": ("true", "false"),
    r"schedule": ("@hourly",),
    r"timeZone": ("Etc/UTC",),
    r"type": ("a", "Ready", "object"),
}
"""Plausible strings by field name, so that most edits are valid."""
_RESOURCES = (*("cpu", "memory", "storage") * 2, "hugepages-2Mi", "example.com/a")
_NODE_LABELS: Json = {"beta.kubernetes.io/os": ("a",), "node-role.kubernetes.io/master": ("a",)}
_WELL_KNOWN: dict[str, Json] = {
    "annotations": {
        "container.apparmor.security.beta.kubernetes.io/main": (
            "unconfined",
            "runtime/default",
            "localhost/a",
            "localhost/",
            "",
        ),
        "container.seccomp.security.alpha.kubernetes.io/main": ("unconfined", "a"),
        "seccomp.security.alpha.kubernetes.io/pod": ("runtime/default", "localhost/a"),
        "scheduler.alpha.kubernetes.io/tolerations": ("[]", '[{"key":"a b"}]', "a"),
        "scheduler.alpha.kubernetes.io/preferAvoidPods": ("{}", "a"),
        "scheduler.alpha.kubernetes.io/taints": ("[]", '[{"key":"a"}]'),
        "controller.kubernetes.io/pod-deletion-cost": ("1", "01"),
        "kubernetes.io/config.mirror": ("a",),
        "kubernetes.io/ingress.class": ("a",),
        "kubernetes.io/enforce-mountable-secrets": ("true",),
        "service.beta.kubernetes.io/load-balancer-source-ranges": ("10.8.0.0/24", "a"),
        "service.kubernetes.io/topology-aware-hints": ("auto",),
        "volume.beta.kubernetes.io/storage-class": ("a", "b"),
    },
    "matchLabels": _NODE_LABELS,
    "nodeSelector": _NODE_LABELS,
}
"""Keys of maps that have a meaning for the API server, with values."""
_NUMBERS = {r".*[nN]odePort": (30001, 30002), r".*[pP]ort": (80, 81)}
_RARE = ("uid", "resourceVersion", "name", "namespace", "generateName", "managedFields", "selfLink")
"""Metadata that identifies the object, or whose generated values would only be noise."""


@dataclass(frozen=True)
class Edit:
    path: tuple[str | int, ...]
    value: Any

    def __str__(self) -> str:
        return f"{self.pointer}={json.dumps(self.value)}"

    @property
    def pointer(self) -> str:
        return "".join("/" + str(step).replace("/", "~1") for step in self.path)

    def applied(self, obj: Any, *, is_patch: bool = False) -> Any:
        """Return an edited copy, with any missing parents. In a patch, null removes."""
        return _put(obj, self.path, None if is_patch and self.value == REMOVE else self.value)

    def fragment(self, obj: Json) -> Json:
        """Return a merge patch with this edit alone; a list on its path is sent whole."""
        keys = self.path[: next((at for at, it in enumerate(self.path) if type(it) is int), None)]
        value = self.applied(obj, is_patch=keys == self.path)
        for key in keys:
            value = (value or {}).get(key)
        patch: Json = _put({}, keys, value)
        return patch


def _put(tree: Any, path: tuple[str | int, ...], value: Any) -> Any:
    if not path:
        return copy.deepcopy(value)
    step = path[0]
    rest = path[1:]
    is_removal = not rest and value == REMOVE
    if isinstance(step, int):
        items = tree if isinstance(tree, list) else []
        new = [] if is_removal else [_put(items[step] if step < len(items) else None, rest, value)]
        return [*items[:step], *new, *items[step + 1 :]]
    members = tree if isinstance(tree, dict) else {}
    if is_removal:
        return {key: member for key, member in members.items() if key != step}
    return {**members, step: _put(members.get(step), rest, value)}


def edit_of(type_: Type, obj: Json, random: Random, below: str = "") -> Edit:
    """Return an edit, of the member `below` if the type has it."""
    fields = [each for each in type_.fields.values() if each.json not in ("apiVersion", "kind")]
    weights = [{"metadata": 1, "status": 1, "spec": 8}.get(each.json, 3) for each in fields]
    if not below and "metadata" in type_.fields and random.random() < 0.04:
        annotations = type_.fields["metadata"].type.fields["annotations"]  # type: ignore[union-attr]
        return Edit(("metadata", "annotations"), _value(annotations, random, 2))
    field = type_.fields.get(below) or random.choices(fields, weights)[0]
    return _edit(field, obj.get(field.json), (field.json,), random)


def _edit(field: Field, value: Any, path: tuple[str | int, ...], random: Random) -> Edit:
    is_struct = field.type is not None and not field.type.json
    is_top = len(path) == 1 and field.is_single
    if is_struct and (value or is_top) and random.random() < (0.97 if is_top else 0.8):
        if field.repeated and isinstance(value, list):
            index = random.randrange(len(value))
            value = value[index]
            path = (*path, index)
        if field.type and not field.map:
            members = value if isinstance(value, dict) else {}
            child = _choose(field.type, members, random)
            return _edit(child, members.get(child.json), (*path, child.json), random)
    chance = random.random()
    if chance < 0.08 or (value is not None and chance < 0.16):
        return Edit(path, None if chance < 0.08 else REMOVE)
    if chance > 0.85:
        return Edit(path, [] if field.repeated else {} if field.map else _zero(field))
    if field.repeated and isinstance(value, list) and random.random() < 0.5:
        return Edit((*path, len(value)), _one(field, random, len(path)))
    return Edit(path, _value(field, random, len(path)))


def _choose(type_: Type, present: Json, random: Random) -> Field:
    """Return a field; half of the time one that is present."""
    names = [it for it in type_.fields if type_.short_name != "ObjectMeta" or it not in _RARE]
    used = [name for name in names if name in present]
    return type_.fields[random.choice(used if used and random.random() < 0.5 else names)]


def _zero(field: Field) -> Any:
    if field.type is None:
        return ZERO[field.scalar]
    time = "0001-01-01T00:00:00Z" if field.is_struct_by_value else None
    return {"quantity": 0, "intorstring": 0, "time": time}.get(field.type.json, {})


def _value(field: Field, random: Random, depth: int) -> Any:
    if field.map:
        is_quantity = field.type is not None and field.type.json == "quantity"
        if not is_quantity and field.json in _WELL_KNOWN and random.random() < 0.6:
            key, values = random.choice([*_WELL_KNOWN[field.json].items()])
            return {key: random.choice(values)}
        keys = _RESOURCES if is_quantity else ("a", "app")
        return {random.choice(keys): _one(field, random, depth)}
    return [_one(field, random, depth)] if field.repeated else _one(field, random, depth)


def _one(field: Field, random: Random, depth: int) -> Any:
    if field.enum:
        return random.choice(field.enum)
    match field.scalar:
        case Scalar.STRING:
            return random.choice(_by_name(_TEXTS, field, ("a", "b")))
        case Scalar.BOOL:
            return random.random() < 0.6
        case Scalar.BYTES:
            return "YQ=="
        case Scalar.MESSAGE if field.type and field.type.json:
            return random.choice(_FORMS.get(field.type.json, ({"type": "string"},)))
        case Scalar.MESSAGE if field.type:
            return _minimal(field.type, random, depth + 1)
    return random.choice(_by_name(_NUMBERS, field, (1, 2, 3, 600)))


def _by_name(table: Json, field: Field, default: Any) -> Any:
    return next((it for name, it in table.items() if re.fullmatch(name, field.json)), default)


def _minimal(type_: Type, random: Random, depth: int) -> Json:
    """Return an object with its required fields, and perhaps one or two others."""
    fields = [it for it in type_.fields.values() if it.required or it.json in ("name", "image")]
    if depth < 9 and type_.fields:
        fields += [_choose(type_, {}, random) for _ in range(random.choice((0, 1, 1, 2)))]
    return {field.json: _value(field, random, depth) for field in fields}
