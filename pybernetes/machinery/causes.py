"""Cause: a validation error in one field of an object."""

from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Cause:
    """A field error; becomes an entry of a Status' `details.causes`."""

    field: str
    """Path in JSON names: `spec.template.spec.containers[0].image`."""
    reason: str
    """FieldValueRequired, FieldValueInvalid, FieldValueDuplicate, FieldValueNotSupported …"""
    message: str
    """The error text without the path: `Invalid value: -1: must be …`."""
