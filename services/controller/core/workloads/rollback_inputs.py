"""What a revision needs in order to run: the objects that its pods refer to, and admission.

These are read on demand, since few reconciles need them. A question that `Inputs` cannot answer
yet raises `LookupNeeded`; the controller then adds the result and decides again.
"""

from collections.abc import Iterator
from dataclasses import field
from typing import Any, Final, NamedTuple

from pybernetes.api.core_v1 import ConfigMap, PersistentVolumeClaim, PodSpec, Secret, ServiceAccount
from pybernetes.contracts.auto_rollback import OVER_QUOTA, fingerprint
from pybernetes.machinery import errors
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import pod_configuration

from ..actions import Create, Patch

QUOTE_CHARACTERS_MAX: Final = 300
"""How much of another component's message a condition repeats."""
DIGESTS_MAX: Final = 100
"""How many ConfigMaps and Secrets are checked for changes; the state must fit an annotation."""


class Reference(NamedTuple):
    """An object in the workload's namespace, or one key of it."""

    kind: type[Any]
    name: str
    key: str = ""

    @property
    def whole(self) -> "Reference":
        return Reference(self.kind, self.name)

    @property
    def title(self) -> str:
        return f'{self.kind.resource.kind} "{self.name}"'

    @property
    def absence(self) -> str:
        return f"{self.title} has no key {self.key}" if self.key else f"{self.title} is missing"


class LookupNeeded(Exception):
    """A decision needs some objects, or the result of a dry run."""

    def __init__(self, request: set[Reference] | Create | Patch) -> None:
        self.request = request


@dataclass(frozen=True, slots=True)
class Inputs:
    """The results of one reconcile's lookups."""

    objects: dict[Reference, Any] = field(default_factory=dict)
    """None for one that does not exist."""
    dry_runs: list[tuple[Create | Patch, errors.ApiError | None]] = field(default_factory=list)

    def missing(self, spec: PodSpec) -> list[Reference]:
        """Return the objects and keys that a pod requires, but that do not exist."""
        found = []
        for each, obj in self._resolve([*_references(spec, with_optional=False)]):
            is_claim = each.kind is PersistentVolumeClaim
            if obj is None or (is_claim and obj.metadata.deletion_timestamp):
                found.append(each.whole)
            elif each.key and each.key not in _contents(obj):
                found.append(each)
        return found

    def digests(self, spec: PodSpec) -> dict[str, str]:
        """Return a digest of each ConfigMap and Secret that a pod reads.

        It includes the uid, so that only those who may read a Secret can test a guess against it.
        """
        references = _references(spec, with_optional=True)
        wanted = dict.fromkeys(x.whole for x in references if x.kind in (ConfigMap, Secret))
        return {
            each.title: fingerprint((obj.metadata.uid, _contents(obj)))
            for each, obj in self._resolve([*wanted][:DIGESTS_MAX])
            if obj is not None
        }

    def refusal(self, write: Create | Patch, *, with_quota: bool = False) -> str:
        """Return why admission refuses a write. A full quota counts only if `with_quota`."""
        results = [error for each, error in self.dry_runs if each == write]
        if not results:
            raise LookupNeeded(write)
        if (error := results[0]) is None or isinstance(error, errors.AlreadyExists):
            return ""
        is_quota = any(x.get("reason") == OVER_QUOTA for x in error.details.get("causes") or ())
        return "" if is_quota and not with_quota else error.message[:QUOTE_CHARACTERS_MAX]

    def _resolve(self, references: list[Reference]) -> list[tuple[Reference, Any]]:
        if unknown := {each.whole for each in references} - self.objects.keys():
            raise LookupNeeded(unknown)
        return [(each, self.objects[each.whole]) for each in references]


def _contents(obj: ConfigMap | Secret) -> dict[str, Any]:
    return {**obj.data, **obj.binary_data} if isinstance(obj, ConfigMap) else dict(obj.data)


def _references(spec: PodSpec, *, with_optional: bool) -> Iterator[Reference]:
    if spec.service_account_name:
        yield Reference(ServiceAccount, spec.service_account_name)
    for volume in spec.volumes:
        if volume.persistent_volume_claim is not None:
            yield Reference(PersistentVolumeClaim, volume.persistent_volume_claim.claim_name)
    for kind, name, source in pod_configuration.references(spec):
        if with_optional or not source.optional:
            keys = [each.key for each in getattr(source, "items", ())]
            for key in keys or [getattr(source, "key", "")]:
                yield Reference(Secret if kind == "Secret" else ConfigMap, name, key)
