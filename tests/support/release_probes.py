"""Dry runs whose outcome depends on the Kubernetes release."""

from collections.abc import Iterator, Sequence
from typing import Any

import yaml

from pybernetes.machinery.patch import merge
from pybernetes.machinery.releases import OLDEST, Release
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme
from pybernetes.schema.types import Field, Scalar, Type
from tests.support.api_session import MERGE, ApiSession
from tests.support.paths import ROOT
from tests.support.sample_kinds import SampleKind, sample_kinds

KINDS = {kind.resource: kind for kind in sample_kinds(ROOT / "tests/conformance/kinds.yaml")}
OUR_WARNINGS = ("NetworkPolicies are not enforced",)
_VALUES = {Scalar.STRING: "a", Scalar.BOOL: True, Scalar.INT32: 10, Scalar.INT64: 10}
_FORMS = {"quantity": "1", "intorstring": 1, "time": "2026-01-02T03:04:05Z"}
_FILE = yaml.safe_load((ROOT / "tests/integration/releases/probes.yaml").read_text())
_SAMPLES = _FILE["samples"]


@dataclass(frozen=True, kw_only=True)
class Probe:
    """A dry run of a kind's sample object, changed by merge patches."""

    name: str
    kind: str
    since: int = 0
    """The first release with the outcome of the latest one."""
    create: Any = None
    status: Any = None
    update: Any = None
    """If set, the object is stored with its `status`, and this patch is the dry run."""
    subresource: str = ""
    namespace: str = "default"
    shows: str = ""
    """The path of the value in the response that belongs to the outcome."""

    def outcome(self, session: ApiSession, number: int) -> tuple[int, list[str], Any]:
        """Return the status, the warnings, and the shown value."""
        kind = KINDS[self.kind]
        path = kind.collection(self.namespace)
        obj = merge(kind.make(number, self.namespace), self.create or {})
        if self.update is None:
            response = session.request("POST", f"{path}?dryRun=All", obj)
        else:
            if (response := session.request("POST", path, obj)).status == 201:
                path += f"/{obj['metadata']['name']}"
                if self.status:
                    session.patch(f"{path}/status", {"status": self.status})
                path += f"/{self.subresource}".rstrip("/")
                response = session.request(
                    "PATCH", f"{path}?dryRun=All", self.update, content_type=MERGE
                )
        if response.status >= 400:
            return response.status, [], None
        warnings = [each for each in response.warnings if not each.startswith(OUR_WARNINGS)]
        shown = response.body if self.shows else None
        for step in filter(None, self.shows.split("/")):
            shown = shown[int(step)] if step.isdigit() and shown else (shown or {}).get(step)
        return response.status, sorted(warnings), shown


def of_rules() -> list[Probe]:
    """Return the probes of validation, warnings, CEL and admission."""
    return [Probe(name=name, **each) for name, each in _FILE["probes"].items()]


def of_fields() -> Iterator[Probe]:
    """Yield a probe for each field of a stored kind that is unknown or dropped in some release."""
    oldest = Release(OLDEST)
    wanted = {*oldest.without("fields"), *oldest.without("drops")}
    for plural in ("persistentvolumeclaims", "pods", "jobs", *(it.plural for it in KINDS.values())):
        kind = next(each for each in reversed(KINDS.values()) if each.plural == plural)
        for name, path in _paths(kind):
            if name in wanted:
                wanted.remove(name)
                obj = _put(kind.make(1, "default"), path, _SAMPLES.get(name))
                patch = {path[0].json: obj[path[0].json]}
                change: Any = {"create": patch}
                if "status" in patch:
                    change = {"update": patch, "subresource": "status"}
                shows = "/".join(it.json + "/0" * it.repeated + "/cpu" * it.map for it in path)
                yield Probe(name=name, kind=kind.resource, shows=shows, **change)


def _paths(kind: SampleKind) -> Iterator[tuple[str, tuple[Field, ...]]]:
    """Yield each field that a kind can contain, with the shortest path to it."""
    group, _, version = kind.group_version.rpartition("/")
    root = scheme.load().by_plural(group, version, kind.plural)
    assert root is not None
    reached: list[tuple[Type, tuple[Field, ...]]] = [(root.type, ())]
    for type_, above in reached:
        for field in sorted(type_.fields.values(), key=lambda each: each.json):
            yield f"{type_.name}.{field.json}", (*above, field)
            if field.type and field.type not in dict(reached):
                reached.append((field.type, (*above, field)))


def _put(tree: Any, path: Sequence[Field], value: Any) -> Any:
    """Return the tree with a value, by default an arbitrary one, at the end of the path."""
    field, *rest = path
    if rest or value is None:
        member = tree.get(field.json)
        one = (member[0] if field.repeated else member) if member else _sample(field)
        one = _put(one, rest, value) if rest else one
        value = [one] if field.repeated else {"cpu": one} if field.map else one
    return {**tree, field.json: value}


def _sample(field: Field) -> Any:
    if field.type:
        return _FORMS.get(field.type.json, _SAMPLES.get(field.type.name, {}))
    return field.enum[0] if field.enum else _VALUES[field.scalar]
