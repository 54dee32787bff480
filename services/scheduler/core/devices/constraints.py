"""The matchAttribute and distinctAttribute constraints of a ResourceClaim.

Source: structured/internal/incubating/constraint.go. Differs: `distinctAttribute` also holds among
the devices of one request.
"""

from typing import Any

from pybernetes.api.resource_v1 import DeviceConstraint

from .requests import ClassRequest
from .slices import Candidate


class Constraint:
    """One constraint, and the attribute values of the devices chosen under it.

    Kubernetes: `matchAttributeConstraint`, `distinctAttributeConstraint`.
    """

    def __init__(self, constraint: DeviceConstraint) -> None:
        self._requests = constraint.requests
        self._is_distinct = constraint.match_attribute is None
        self._attribute = constraint.match_attribute or constraint.distinct_attribute or ""
        self._values: list[Any] = []

    def applies_to(self, request: ClassRequest) -> bool:
        """Whether the constraint applies to a request."""
        return request.is_among(self._requests)

    def allows(self, candidate: Candidate) -> bool:
        """Whether a device can be added: its value must equal, or differ from, all chosen ones."""
        value = self.value(candidate)
        if value is None:
            return False
        if not self._values:
            return True
        return value not in self._values if self._is_distinct else value == self._values[-1]

    def add(self, candidate: Candidate) -> None:
        """Record a chosen device."""
        self._values.append(self.value(candidate))

    def undo(self) -> None:
        """Undo the last `add`."""
        self._values.pop()

    def value(self, candidate: Candidate) -> tuple[str, object] | None:
        """Return a device's attribute with its type, such as `("int_", 4)`; None if it has none.

        Kubernetes: `lookupAttribute`.
        """
        attributes = candidate.device.attributes
        attribute = attributes.get(self._attribute)
        domain, _, name = self._attribute.partition("/")
        driver, _, _ = candidate.id
        if attribute is None and domain == driver:  # a driver may omit its own domain
            attribute = attributes.get(name)
        if attribute is not None:
            for kind in ("string", "int_", "bool_", "version"):
                if (value := getattr(attribute, kind)) is not None:
                    return kind, value
        return None
