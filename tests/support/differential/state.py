"""What is compared: all fields of all objects, apart from what timing and chance decide."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

import orjson

from .steps import Json

POKE = "poke"
"""The label with which the test makes a controller look at an object again."""
HASH_LABELS = ("pod-template-hash", "controller-revision-hash", "controller.kubernetes.io/hash")

_LETTERS = "[bcdfghjklmnpqrstvwxz2456789]"
_VARIABLE = re.compile(
    r"(?P<uid>[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})"
    r"|(?P<time>\d{4}-\d\d-\d\dT[\d:.]+Z)"
    r"|(?P<ip>10\.\d+\.\d+\.\d+)"
    rf"|(?P<hash>\b{_LETTERS}{{6,10}}\b)"
    rf"|(?<=-)(?P<random>{_LETTERS}{{5}}\b)"
    r'|(?<=no controllers for pod \\")(?P<any>[^\\]+)'
)
_IGNORED = frozenset(
    {
        "resourceVersion",
        "managedFields",
        "generation",
        "observedGeneration",
        POKE,
        "endpoints.kubernetes.io/last-change-trigger-time",
        "deployment.kubernetes.io/max-replicas",  # Kubernetes refreshes it only when it scales
    }
)
_UNORDERED = frozenset({"endpoints", "ports", "subsets", "addresses", "notReadyAddresses"})
_ROLLING_OUT = ("NewReplicaSetCreated", "FoundNewReplicaSet", "ReplicaSetUpdated")
"""Which of these a Deployment reports depends on how its ReplicaSets' events were batched."""
_PVC = "PersistentVolumeClaim/"
_VOLUME_KINDS = (_PVC, "PersistentVolume/")

State = dict[str, list[Json]]
"""The objects with each name; generated names are cut off, so they have several."""


def learn_hashes(obj: Json, images: dict[str, str]) -> None:
    """Record the image and memory that a hash stands for: our hashes are not Kubernetes'."""
    labels = obj["metadata"].get("labels", {})
    if obj["kind"] in ("ReplicaSet", "ControllerRevision"):
        template = (obj.get("data") or obj)["spec"]["template"]
        for label in labels.keys() & HASH_LABELS:
            container = template["spec"]["containers"][0]
            memory = container["resources"]["requests"]["memory"]
            images[labels[label]] = f"{container['image']} {memory}"


def describe(
    objects: Mapping[str, Json], prefix: str, images: Mapping[str, str]
) -> dict[str, Json]:
    """Return the comparable form of each object, by UID."""

    def replace(match: re.Match[str]) -> str:
        if match[0] in images:
            return f"<{images[match[0]]}>"
        if match["hash"] and not match.string.endswith("web-", 0, match.start()):
            return match[0]  # not the name of a ReplicaSet that was refused either
        return "<gone>" if match["uid"] and match[0] not in objects else f"<{match.lastgroup}>"

    def comparable(obj: Json) -> Json:
        text = orjson.dumps(obj).decode().replace(f"{prefix}-", "$-")
        described: Json = _tidy(orjson.loads(_VARIABLE.sub(replace, text)))
        observed = obj.get("status", {}).get("observedGeneration")
        if observed and obj["kind"] != "Pod":
            described["isObserved"] = observed == obj["metadata"]["generation"]
        if has_orphans and obj["kind"] == "StatefulSet" and "deletionTimestamp" in obj["metadata"]:
            # each sync of Kubernetes' fails to adopt them, so the status stays as chance left it
            return described | {"status": None, "isObserved": None}
        return _without_known_differences(described)

    revisions = (obj for obj in objects.values() if obj["kind"] == "ControllerRevision")
    has_orphans = any(not each["metadata"].get("ownerReferences") for each in revisions)
    ending = {obj["kind"] for obj in objects.values() if "deletionTimestamp" in obj["metadata"]}
    left_out = "ControllerRevision" if "StatefulSet" in ending else ""  # see docs/differences.md
    return {uid: comparable(obj) for uid, obj in objects.items() if obj["kind"] != left_out}


def state_of(described: Iterable[Json]) -> State:
    state: State = {}
    for obj in sorted(described, key=canonical):
        meta = obj["metadata"]
        name = "/".join(filter(None, (obj["kind"], meta.get("namespace"), meta["name"])))
        state.setdefault(name, []).append(obj)
    return state


def differences(ours: State, reference: State) -> dict[str, str]:
    """Return a line about each field that differs, by the object's name and the field's path."""
    found = {}
    for name in sorted({*ours, *reference}):
        a = ours.get(name, [])
        b = reference.get(name, [])
        if len(a) != len(b):
            found[f"{name} count"] = f"ours {len(a)}, Kubernetes {len(b)}"
            continue
        unmatched = [
            [each for each in x if x.count(each) > y.count(each)] for x, y in [(a, b), (b, a)]
        ]
        for mine, theirs in zip(*unmatched, strict=False):
            found |= dict(_fields(mine, theirs, f"{name} "))
    return found


def listed_divergence(ours: State, reference: State) -> str:
    """Return the row of docs/differences.md that explains all that differs; empty if none does.

    From then on, the clusters have different objects, so later steps cannot be compared.
    """
    only_volumes_differ = all(key.startswith(_VOLUME_KINDS) for key in differences(ours, reference))
    pvc_names = [name for name in ours.keys() & reference.keys() if name.startswith(_PVC)]
    has_late_binding = any(_is_bound_late(ours[name][0], reference[name][0]) for name in pvc_names)
    return "Terminating PVC" if only_volumes_differ and has_late_binding else ""


def _is_bound_late(our_pvc: Json, reference_pvc: Json) -> bool:
    """Whether a PVC is terminating on both sides, and only Kubernetes has bound it."""
    pvcs = (our_pvc, reference_pvc)
    is_terminating = all("deletionTimestamp" in pvc["metadata"] for pvc in pvcs)
    return is_terminating and [pvc["status"]["phase"] for pvc in pvcs] == ["Pending", "Bound"]


def _without_known_differences(obj: Json) -> Json:
    """Remove what docs/differences.md and docs/versions.md list, and one race."""
    status = obj.get("status", {})
    if obj["kind"] == "Job" and obj["spec"].get("suspend"):
        status.pop("startTime", None)  # kept before 1.36
    if obj["kind"] == "Job" and "deletionTimestamp" in obj["metadata"]:
        status.pop("failed", None)  # a race decides whether pods end before they are released
        status.pop("failedIndexes", None)
        status.pop("conditions", None)
    if obj["kind"] == "StatefulSet" and "deletionTimestamp" in obj["metadata"]:
        obj["status"] = {key: status.get(key) for key in ("replicas", "readyReplicas")}
    if obj["kind"] == "HorizontalPodAutoscaler":
        obj.pop("status", None)  # neither cluster has metrics
    return obj


def canonical(value: Any) -> bytes:
    return orjson.dumps(value, option=orjson.OPT_SORT_KEYS)


def _fields(ours: Any, reference: Any, path: str) -> Iterable[tuple[str, str]]:
    if isinstance(ours, list) and isinstance(reference, list) and len(ours) == len(reference):
        ours = dict(enumerate(ours))
        reference = dict(enumerate(reference))
    if isinstance(ours, dict) and isinstance(reference, dict):
        for key in sorted({*ours, *reference}):
            yield from _fields(ours.get(key), reference.get(key), f"{path}.{key}")
    elif ours != reference:
        yield path, f"ours {canonical(ours).decode()}, Kubernetes {canonical(reference).decode()}"


def _tidy(value: Any, key: str = "") -> Any:
    """Drop ignored and empty fields, and sort the lists whose order means nothing."""
    if isinstance(value, list):
        items = [_tidy(item) for item in value]
        if key == "conditions":
            return {item["type"]: item for item in items}
        return sorted(items, key=canonical) if key in _UNORDERED else items
    if not isinstance(value, dict):
        return value
    if value.get("reason") in _ROLLING_OUT:
        value = {**value, "reason": "<rolling out>", "message": None}
    members = ((name, _tidy(each, name)) for name, each in value.items() if name not in _IGNORED)
    return {name: member for name, member in members if member not in (None, {}, [])}
