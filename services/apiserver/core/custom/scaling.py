"""The scale subresource of a CRD: the paths of its replica counts.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/registry/customresource/
{etcd,validator}.go.
"""

from typing import Any, Final

from pybernetes.machinery.errors import BadRequest, Internal
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import golang

from ..rules import checks
from ..rules.checks import Causes

REPLICAS_MAX: Final = (1 << 31) - 1


class WrongTypeError(ValueError):
    """The value at a replicas or selector path has the wrong type."""


@dataclass(frozen=True, slots=True)
class Paths:
    """The JSON paths of the scale subresource, such as `.spec.replicas`."""

    replicas: str
    status_replicas: str
    selector: str = ""

    @classmethod
    def of(cls, scale: Json) -> Paths:
        """Read `subresources.scale`."""
        return cls(
            scale["specReplicasPath"],
            scale["statusReplicasPath"],
            scale.get("labelSelectorPath") or "",
        )

    def view(self, obj: Json) -> tuple[int | None, int, str]:
        """Return the desired replicas (None if unset), the current replicas and the selector.

        Raises BadRequest.
        """
        try:
            desired = _value_at(obj, self.replicas, int)
            current = _value_at(obj, self.status_replicas, int) or 0
            selector = _value_at(obj, self.selector, str) if self.selector else ""
        except WrongTypeError as error:
            raise BadRequest(str(error)) from None
        return desired, current, selector or ""

    def set(self, obj: Json, replicas: int) -> Json:
        """Return a copy of the object with its desired replicas set."""
        result = dict(obj)
        tree = result
        *parents, last = _steps(self.replicas)
        for name in parents:
            child = tree.get(name)
            copy = dict(child) if isinstance(child, dict) else {}
            tree[name] = copy
            tree = copy
        tree[last] = replicas
        return result

    def missing_replicas_error(self) -> Internal:
        """Return the error for reading a Scale whose spec replicas field is unset."""
        text = f'the spec replicas field "{self.replicas}" does not exist'
        return Internal(f"Internal error occurred: {text}", details={"causes": [{"message": text}]})

    def empty_replicas_error(self) -> BadRequest:
        """Return the error for a Scale update that leaves the spec replicas field unset."""
        return BadRequest(f'the spec replicas field "{self.replicas}" cannot be empty')

    def faults(self, obj: Json, *, is_status: bool = False) -> Causes:
        """Yield an error for each invalid value at the scale paths.

        A write to the status (`is_status`) skips the desired replicas.
        """
        if not is_status:
            yield from _validate_replicas(self.replicas, obj)
        yield from _validate_replicas(self.status_replicas, obj)
        if self.selector:
            try:
                _value_at(obj, self.selector, str)
            except WrongTypeError as error:
                yield checks.invalid(self.selector, "", str(error))


def _validate_replicas(path: str, obj: Json) -> Causes:
    try:
        value = _value_at(obj, path, int)
    except WrongTypeError as error:
        yield checks.invalid(path, 0, str(error))
        return
    if value is not None and value < 0:
        yield checks.invalid(path, value, "should be a non-negative integer")
    elif value is not None and value > REPLICAS_MAX:
        yield checks.invalid(path, value, f"should be less than or equal to {REPLICAS_MAX}")


def _steps(path: str) -> list[str]:
    return path.removeprefix(".").split(".")


def _value_at(obj: Json, path: str, expected: type) -> Any:
    """Return the value at a path, or None if it is missing. Raises WrongTypeError."""
    value: Any = obj
    steps = _steps(path)
    for depth, name in enumerate(steps):
        if not isinstance(value, dict):
            if value is None:
                return None
            raise _wrong_type(steps[: depth + 1], value, "map[string]interface{}")
        if name not in value:
            return None
        value = value[name]
    if value.__class__ is not expected:  # `isinstance` would accept a bool as an int
        raise _wrong_type(steps, value, "int64" if expected is int else "string")
    return value


def _wrong_type(steps: list[str], value: Any, expected: str) -> WrongTypeError:
    """Return an error in Kubernetes' wording, which names and prints values as Go does."""
    path = ".".join(["", *steps])
    actual = "<nil>" if value is None else golang.type_of(value)
    return WrongTypeError(
        f"{path} accessor error: {golang.text(value)} is of the type {actual}, expected {expected}"
    )
