"""Puts a cluster's objects into a form that `pybernetes explore` can compare between runs.

`Ignores.fields` flattens an object into fields, each with a sorted tuple of values, so the order of
lists does not matter. For example, `{"spec": {"ids": [2, 1]}}` becomes `{("spec", "ids", ()): ("1",
"2")}`. Fields that match an ignore pattern, KIND[/NAME][:FIELD], are left out.

What differs between any two runs is masked, that is, replaced by MASK: UIDs, times, addresses and
random words. A word is a run of letters and digits, and a random word is a generated part of an
object's name, such as `x7k2p` in `web-x7k2p`.
"""

import base64
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .requests import HEARTBEAT_RESOURCES

Path = tuple[str | tuple[str, ...], ...]
"""The path of a field.

A string is a key of a map. In a list, `(key, value)` selects the item with that name or type, and
`()` stands for all items.
"""
Fields = dict[Path, tuple[str, ...]]
"""The values of each field, as JSON texts. A string of several lines has one for each line."""

MASK = "…"
"""Replaces the part of a value that differs between any two runs."""
MASKED = f'"{MASK}"'
"""A value that is nothing but a time, a UID or an address."""
# An observedGeneration is replaced by one of these, since runs differ in their generations.
CURRENT = "current"
OUTDATED = "outdated"

VOLATILE_RESOURCES = frozenset(
    (*HEARTBEAT_RESOURCES, "events", "ipaddresses", "controllerrevisions")
)
"""The resources that are never compared: they record history, liveness or an allocation."""

_DERIVED_FROM = {
    "ReplicaSet": ("Deployment",),
    "Pod": ("ReplicaSet", "StatefulSet", "DaemonSet", "Job", "ReplicationController"),
    "Job": ("CronJob",),
    "EndpointSlice": ("Service", "Endpoints"),
}
"""The kinds that a built-in controller derives from an owner, which is compared instead."""

_IGNORE_GENERATIONS = "*:status.*bservedGeneration"
"""The ignore pattern for all observed generations, since some refer to other objects.

`_compute_fields` makes an exception for an object's own observedGeneration.

The missing letter is no typo: `*bservedGeneration` matches both `observedGeneration` and
`lastObservedGeneration`. `*esourceVersion` and `*odePort` below work in the same way.
"""
_BUILT_IN_IGNORES = (
    "*:metadata.resourceVersion",
    "*:metadata.managedFields",
    "*:metadata.generation",
    "*:metadata.uid",
    "*:metadata.creationTimestamp",
    "*:metadata.name",
    "*:metadata.namespace",
    "*:metadata.generateName",
    "*:metadata.annotations.deployment.kubernetes.io/revision",
    "*:metadata.annotations.deprecated.daemonset.template.generation",
    "*:metadata.annotations.control-plane.alpha.kubernetes.io/leader",
    "*:metadata.annotations.*/last-*-configuration",  # copies of other fields, by kubectl and kopf
    _IGNORE_GENERATIONS,
    "*:status.*esourceVersion",
    "deployments.apps:status",
    "replicasets.apps:status",
    "statefulsets.apps:status",
    "daemonsets.apps:status",
    "pods:status",
    "nodes:status",
    "jobs.batch:status",
    "cronjobs.batch:status",
    "horizontalpodautoscalers.autoscaling:status",
    "nodes:metadata.annotations.pybernetes.io/*",
    "nodes:spec.taints*.timeAdded",
    "pods:spec.nodeName",
    "persistentvolumeclaims:metadata.annotations.volume.kubernetes.io/selected-node",
    "persistentvolumes:spec.nodeAffinity",
    "*webhookconfigurations:webhooks*.clientConfig",  # redirected in each run
    "customresourcedefinitions:spec.conversion.webhook.clientConfig",
    "*:spec.claimRef.resourceVersion",
    "services:spec.*odePort",
)

_ALWAYS_DIFFERENT = re.compile(
    r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"  # a UID
    r"|\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d)?(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?"  # a timestamp
    r"|(?<![\d:])\d\d:\d\d:\d\d(?:\.\d+)?(?![\d:])"  # a time of day
    r"|(?<!\d)20\d\d[01]\d[0-3]\d[-_Tt]?\d{4}(?:\d\d)?(?!\d)"  # a time as part of a name
    r"|(?<![\d.])1[6-9]\d{8}(?:\d{3}){0,3}(?:\.\d+)?(?!\d)"  # Unix time, in s to ns
    r"|(?<![\d.])127\.(?!0\.0\.)\d+\.\d+\.\d+"  # the address of a pod or a Service
    r"|(?<=kube-api-access-)[a-z0-9]{5}"  # the suffix of a pod's token volume
)
"""Matches the parts of a text that differ between any two runs."""
_ABNORMAL_CONDITION_TYPE = re.compile(
    "Degraded|Error|Fail|Stalled|Progress|Pending|Reconciling|Updating|Upgrading"
)
"""Matches the condition types for which False is treated as absent.

`Degraded=False`, for example, may only show that the condition was True earlier in this run.
"""
_WORD = re.compile(r"[A-Za-z0-9]+")
_IGNORE_SYNTAX = re.compile(r"(?P<kind>[\w.*-]+)(?:/(?P<name>[^:\s]+))?(?::(?P<field>\S+))?")
_ITEM_KEYS = ("name", "type")
"""The fields that identify an item of a list."""
_NO_MASK: Callable[[str], str] = str
"""In place of `_mask`: returns a text unchanged."""
CACHED_MAX = 4096
RANDOM_LENGTH_MIN = 5
"""A shorter generated word is masked only in names, since values may contain it by chance."""


class Key(NamedTuple):
    """Identifies an object."""

    resource: str
    """The plural with its group: `deployments.apps`."""
    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {'/'.join(filter(None, (self.namespace, self.name)))}"


@dataclass(frozen=True, slots=True)
class State:
    """A run's objects at one moment, relative to the snapshot from which it started."""

    changed: Mapping[Key, Json | None]
    """The objects that were written since the start; None for those that no longer exist."""
    deleted: frozenset[Key] = frozenset()
    """The objects that existed after the previous step and have been deleted since."""
    words: frozenset[str] = frozenset()
    """The words in the names of all objects that were written, including derived ones."""


def is_derived(obj: Json) -> bool:
    """Return whether a built-in controller maintains this object as a function of another."""
    metadata = obj["metadata"]
    if obj["kind"] == "Endpoints":
        return well_known.ENDPOINTS_MANAGED_BY in (metadata.get("labels") or ())
    if (obj["kind"], metadata.get("name")) == ("ConfigMap", "kube-root-ca.crt"):
        return True
    owners = _DERIVED_FROM.get(obj["kind"], ())
    return any(reference["kind"] in owners for reference in metadata.get("ownerReferences") or ())


def is_observed_generation(path: Path) -> bool:
    """Return whether a field is the observedGeneration of the status, or of a condition in it."""
    names = [part for part in path if isinstance(part, str)]
    return names[:-1] in (["status"], ["status", "conditions"]) and path[-1] == "observedGeneration"


def is_secret_value(key: Key, path: Path) -> bool:
    """Return whether a field is one of a Secret's values, which no report may show."""
    return key.resource == "secrets" and path[:1] == ("data",)


def words_of(text: str) -> list[str]:
    """Return the runs of letters and digits in a text."""
    return _WORD.findall(text)


def masked_name(name: str, stable_words: frozenset[str]) -> str:
    """Return a name as a shell pattern, in which `*` replaces each word not in `stable_words`.

    For example, `web-x7k2p` becomes `web-*` if only `web` is stable.
    """
    name = _ALWAYS_DIFFERENT.sub("*", name)
    return _WORD.sub(lambda word: word.group() if word.group() in stable_words else "*", name)


def _mask(random_words: frozenset[str], text: str) -> str:
    """Replace generated words, times, UIDs and addresses in a text by MASK."""
    text = _ALWAYS_DIFFERENT.sub(MASK, text)
    if not any(word in text for word in random_words):
        return text
    return _WORD.sub(lambda word: MASK if word.group() in random_words else word.group(), text)


def format_path(path: Path) -> str:
    """Return a path as users write it: `spec.ports[name=http].port`."""
    parts = (f".{part}" if isinstance(part, str) else f"[{'='.join(part)}]" for part in path)
    return "".join(parts).removeprefix(".")


def _glob(pattern: str, suffix: str = "", flags: int = 0) -> re.Pattern[str]:
    """Compile a pattern whose only wildcard is `*`, followed by the regular expression `suffix`."""
    return re.compile(re.escape(pattern).replace(r"\*", ".*") + suffix, flags)


class _IgnoreRule:
    """One parsed pattern of the form KIND[/NAME][:FIELD]."""

    def __init__(self, text: str) -> None:
        if (match := _IGNORE_SYNTAX.fullmatch(text)) is None:
            raise ValueError(
                f"ignore: Invalid value: {text!r}: must be KIND[/NAME][:FIELD], such as"
                " Secret/db:data.password or *:status.lastSeen"
            )
        self.text = text
        self._kind = _glob(match["kind"], flags=re.IGNORECASE)
        self._name = _glob(match["name"] or "*")
        self.field = _glob(match["field"], suffix=r"(?:[.\[].*)?") if match["field"] else None
        """Matches the ignored field and all below it; None if whole objects are ignored."""

    def selects(self, key: Key) -> bool:
        plural, _, _group = key.resource.partition(".")
        names = (key.kind, key.resource, plural)
        return any(map(self._kind.fullmatch, names)) and bool(self._name.fullmatch(key.name))


class Ignores:
    """The objects and fields that are not compared. Raises ValueError for an invalid pattern."""

    def __init__(self, patterns: Sequence[str] = ()) -> None:
        self._rules = [_IgnoreRule(text) for text in (*patterns, *_BUILT_IN_IGNORES)]
        self._cache: dict[tuple[int, object], tuple[Json, Fields]] = {}
        """The results of `fields`, by the object's `id` and the masked words.

        Each entry also holds its object, so that no id is reused.
        """
        self.unused = set(patterns)
        """The user's patterns that have not matched anything yet."""

    def add(self, pattern: str) -> None:
        """Ignore more from now on."""
        self._rules.append(_IgnoreRule(pattern))
        self._cache.clear()

    def hides(self, key: Key) -> bool:
        """Return whether a whole object is ignored, and mark the matching patterns as used."""
        matched = {rule.text for rule in self._rules if rule.field is None and rule.selects(key)}
        self.unused -= matched
        return bool(matched)

    def fields(self, key: Key, obj: Json, random_words: Iterable[str] | None = None) -> Fields:
        """Return the fields of an object that are not ignored; the caller must not change them.

        If `random_words` is None, nothing is masked. Otherwise those words are masked, and so are
        UIDs, times and addresses.
        """
        words = None
        if random_words is not None:
            words = frozenset(word for word in random_words if len(word) >= RANDOM_LENGTH_MIN)
        cache_key = (id(obj), words)
        if cache_key not in self._cache:
            if len(self._cache) >= CACHED_MAX:
                self._cache.clear()
            mask = _NO_MASK if words is None else partial(_mask, words)
            self._cache[cache_key] = (obj, self._compute_fields(key, obj, mask))
        _, fields = self._cache[cache_key]
        return fields

    def _compute_fields(self, key: Key, obj: Json, mask: Callable[[str], str]) -> Fields:
        field_patterns = [(rule.text, rule.field) for rule in self._rules if rule.selects(key)]
        values: dict[Path, list[str]] = {}
        metadata = {
            name: value for name, value in obj["metadata"].items() if name != "managedFields"
        }
        obj = obj | {"metadata": metadata}
        if key.resource == "secrets" and obj.get("data"):
            obj["data"] = {
                name: _comparable_secret_value(value, mask) for name, value in obj["data"].items()
            }
        for path, value in _leaves(obj, (), mask):
            values.setdefault(path, []).append(value)
        kept = {}
        for path, field_values in values.items():
            text = format_path(path)
            ignored_by = {
                pattern for pattern, regex in field_patterns if regex and regex.fullmatch(text)
            }
            self.unused -= ignored_by
            if not ignored_by:
                kept[path] = tuple(sorted(field_values))
            elif ignored_by == {_IGNORE_GENERATIONS} and is_observed_generation(path):
                is_current = set(field_values) == {str(metadata.get("generation"))}
                kept[path] = (CURRENT if is_current else OUTDATED,)
        return kept


def _comparable_secret_value(encoded: str, mask: Callable[[str], str]) -> str:
    """Return a Secret's value decoded if base64 would hide something that has to be masked."""
    text = base64.b64decode(encoded).decode(errors="replace")
    return encoded if mask(text) == text else text


def _is_cleared(condition: Any) -> bool:
    """Return whether a condition names a problem or a transition, and is False."""
    is_false = isinstance(condition, dict) and condition.get("status") == "False"
    return is_false and bool(_ABNORMAL_CONDITION_TYPE.search(str(condition.get("type"))))


def _leaves(tree: Any, path: Path, mask: Callable[[str], str]) -> Iterator[tuple[Path, str]]:
    """Yield the path and the masked JSON text of each scalar in a tree."""
    if isinstance(tree, dict):
        for name, value in tree.items():
            yield from _leaves(value, (*path, mask(name)), mask)
    elif isinstance(tree, list):
        for item in tree:
            # A condition such as Degraded=False counts as absent, but only when values are masked.
            if path[-1:] == ("conditions",) and mask is not _NO_MASK and _is_cleared(item):
                continue
            selectors = [
                (name, mask(item[name]))
                for name in _ITEM_KEYS
                if isinstance(item, dict) and isinstance(item.get(name), str)
            ]
            yield from _leaves(item, (*path, selectors[0] if selectors else ()), mask)
    elif isinstance(tree, str):
        lines = [f"{line}\n" for line in tree.splitlines()] if "\n" in tree else [tree]
        for line in lines:
            yield path, json.dumps(mask(line), ensure_ascii=False)
    elif tree is not None:
        yield path, mask(json.dumps(tree))
