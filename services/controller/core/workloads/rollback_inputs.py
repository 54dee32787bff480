"""For automatic rollback: whether a pod template's ConfigMaps, Secrets and so on let it run.

A template needs the objects that it refers to, and its pods must pass admission. Few reconciles ask
about that, so nothing is fetched in advance, and this module does no I/O. A method of `Inputs` that
lacks data raises `LookupNeeded`. `loops/workloads/rollback.py` then makes the API call, stores the
result in `Inputs`, and repeats the decision.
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
    def whole(self) -> Reference:
        """The reference to the whole object, without the key."""
        return Reference(self.kind, self.name)

    @property
    def title(self) -> str:
        """The object's kind and name, as messages show them."""
        return f'{self.kind.resource.kind} "{self.name}"'

    @property
    def absence(self) -> str:
        """The message that says that the object or key does not exist."""
        return f"{self.title} has no key {self.key}" if self.key else f"{self.title} is missing"


class LookupNeeded(Exception):
    """A decision needs some objects, or the result of a dry run."""

    def __init__(self, request: set[Reference] | Create | Patch) -> None:
        self.request = request


@dataclass(frozen=True, slots=True)
class Inputs:
    """The results of one reconcile's lookups."""

    objects: dict[Reference, Any] = field(default_factory=dict)
    """The objects that were looked up; None for one that does not exist."""
    dry_runs: list[tuple[Create | Patch, errors.ApiError | None]] = field(default_factory=list)
    """Each write that was tried as a dry run, with its error; None if it was accepted."""

    def missing(self, spec: PodSpec) -> list[Reference]:
        """Return the objects and keys that a pod requires, but that do not exist."""
        absent = []
        for reference, obj in self._resolve([*_references(spec, with_optional=False)]):
            is_pvc = reference.kind is PersistentVolumeClaim
            if obj is None or (is_pvc and obj.metadata.deletion_timestamp):
                absent.append(reference.whole)
            elif reference.key and reference.key not in _contents(obj):
                absent.append(reference)
        return absent

    def digests(self, spec: PodSpec) -> dict[str, str]:
        """Return a digest of each ConfigMap and Secret that a pod reads.

        The keys are like `Secret "db"`. Each digest covers the object's uid too, so that someone
        who cannot read a Secret cannot use the digest to test a guess at its contents.
        """
        references = _references(spec, with_optional=True)
        unique_objects = dict.fromkeys(
            ref.whole for ref in references if ref.kind in (ConfigMap, Secret)
        )
        return {
            reference.title: fingerprint((obj.metadata.uid, _contents(obj)))
            for reference, obj in self._resolve([*unique_objects][:DIGESTS_MAX])
            if obj is not None
        }

    def refusal(self, write: Create | Patch, *, with_quota: bool = False) -> str:
        """Return why admission refuses a write, or "". A full quota counts only if `with_quota`."""
        recorded_errors = [error for tried, error in self.dry_runs if tried == write]
        if not recorded_errors:
            raise LookupNeeded(write)
        error = recorded_errors[0]
        if error is None or isinstance(error, errors.AlreadyExists):
            return ""
        causes = error.details.get("causes") or ()
        is_quota = any(cause.get("reason") == OVER_QUOTA for cause in causes)
        return "" if is_quota and not with_quota else error.message[:QUOTE_CHARACTERS_MAX]

    def _resolve(self, references: list[Reference]) -> list[tuple[Reference, Any]]:
        """Pair each reference with its object. Raises LookupNeeded if any is not fetched yet."""
        if unknown := {reference.whole for reference in references} - self.objects.keys():
            raise LookupNeeded(unknown)
        return [(reference, self.objects[reference.whole]) for reference in references]


def _contents(obj: ConfigMap | Secret) -> dict[str, Any]:
    return {**obj.data, **obj.binary_data} if isinstance(obj, ConfigMap) else dict(obj.data)


def _references(spec: PodSpec, *, with_optional: bool) -> Iterator[Reference]:
    """Yield the ServiceAccount, PVCs, ConfigMaps and Secrets that a pod refers to."""
    if spec.service_account_name:
        yield Reference(ServiceAccount, spec.service_account_name)
    for volume in spec.volumes:
        if volume.persistent_volume_claim is not None:
            yield Reference(PersistentVolumeClaim, volume.persistent_volume_claim.claim_name)
    for kind, name, source in pod_configuration.references(spec):
        if with_optional or not source.optional:
            # A volume may list `items`, and an env var has a `key`; "" stands for the whole object.
            keys = [item.key for item in getattr(source, "items", ())]
            for key in keys or [getattr(source, "key", "")]:
                yield Reference(Secret if kind == "Secret" else ConfigMap, name, key)
