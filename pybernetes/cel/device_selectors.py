"""Compiles and evaluates DRA device selectors: `device.attributes['example.com'].model == 'a'`.

A device is a `pybernetes.api.resource_v1.Device`. It is annotated as `Any`, because this lower
layer must not import that package.

Source: Kubernetes staging/src/k8s.io/dynamic-resource-allocation/cel/compile.go.
"""

from functools import cache
from typing import Any, Final

from pybernetes.primitives.memo import memoized

from .environment import Environment, Program
from .errors import CompileError, EvaluationError
from .libraries import KUBERNETES, quantities, versions
from .libraries.quantities import QUANTITY
from .overloads import BINDINGS
from .types import BOOL, DYN, STRING, CelType, Field, map_of, object_of

COST_MAX: Final = 1_000_000
DOMAIN_LENGTH_MAX: Final = 63
ID_LENGTH_MAX: Final = 32
VALUE_LENGTH_MAX: Final = 64
ATTRIBUTES_MAX: Final = 32
TOO_EXPENSIVE: Final = "too complex, exceeds cost limit"

_PROGRAM_BYTES_PER_CHAR: Final = 300
"""The estimated memory of a compiled expression, per character of its text."""


def _by_domain(value: CelType) -> CelType:
    """Return the type of a map from domain to name to `value`, with sizes for the cost estimate."""
    inner = map_of(STRING.sized(ID_LENGTH_MAX), value, ATTRIBUTES_MAX)
    return map_of(STRING.sized(DOMAIN_LENGTH_MAX), inner, ATTRIBUTES_MAX)


@cache
def _device_type() -> CelType:
    fields = {
        "driver": STRING.sized(DOMAIN_LENGTH_MAX),
        "allowMultipleAllocations": BOOL.sized(1),
        "attributes": _by_domain(DYN.sized(VALUE_LENGTH_MAX)),
        "capacity": _by_domain(QUANTITY),
    }
    return object_of(
        "kubernetes.DRADevice",
        {name: Field(name, field_type) for name, field_type in fields.items()}.get,
    )


@memoized
def fault(expression: str) -> str:
    """Return a selector's compile error, TOO_EXPENSIVE above the cost limit, or ""."""
    try:
        program = compiled(expression)
    except CompileError as error:
        return str(error)
    return TOO_EXPENSIVE if program.estimate(_device_type()) > COST_MAX else ""


def _compile(expression: str) -> Program:
    libraries = (*KUBERNETES, BINDINGS)
    environment = Environment({"device": _device_type()}, libraries)
    try:
        program = environment.compile(expression)
    except CompileError as error:
        raise CompileError(f"compilation failed: {error}") from None
    if program.type not in (BOOL, DYN):
        raise CompileError(f"must evaluate to bool or the unknown type, not {program.type}")
    return program


compiled = memoized(
    _compile, hidden_bytes=lambda expression: len(expression) * _PROGRAM_BYTES_PER_CHAR
)
"""Return the program of a selector. Raises CompileError.

Programs are cached; `hidden_bytes` tells the cache how much memory each one takes.
"""


def selects(expression: str, device: Any) -> bool:
    """Whether a selector matches a device, given as returned by `device_variable`.

    Raises CompileError, EvaluationError and CostExceeded.
    """
    value, _ = compiled(expression).evaluate({"device": device}, COST_MAX)
    if type(value) is not bool:
        raise EvaluationError("CEL result could not be converted to bool")
    return value


def device_variable(driver: str, device: Any) -> dict[str, Any]:
    """Return the `device` variable for a driver's device. Raises EvaluationError."""
    attributes = _Domains()
    capacity = _Domains()
    for name, attribute in device.attributes.items():
        domain, _, identifier = name.rpartition("/")
        try:
            value = _attribute_value(attribute)
        except EvaluationError as error:
            raise EvaluationError(f"attribute {name}: {error}") from None
        attributes.setdefault(domain or driver, {})[identifier] = value
    for name, amount in device.capacity.items():
        domain, _, identifier = name.rpartition("/")
        capacity.setdefault(domain or driver, {})[identifier] = quantities.parse(amount.value)
    return {
        "driver": driver,
        "allowMultipleAllocations": bool(device.allow_multiple_allocations),
        "attributes": attributes,
        "capacity": capacity,
    }


class _Domains(dict[str, dict[str, Any]]):
    """Attributes by domain; an unknown domain is an empty map, not an error."""

    def __missing__(self, domain: str) -> dict[str, Any]:
        return {}


def _attribute_value(attribute: Any) -> Any:
    for value in (attribute.int_, attribute.bool_, attribute.string):
        if value is not None:
            return value
    if attribute.version is None:
        raise EvaluationError("unsupported attribute value")
    return versions.parse(attribute.version)
