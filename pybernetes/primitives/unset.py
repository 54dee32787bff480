"""Defaults that can be told apart from the same value given by a user.

One setting, such as the emulated release, may then change another's default, but not a choice.
"""


class UnsetFloat(float):
    """A number that is a setting's default."""

    __slots__ = ()


def is_unset(value: object) -> bool:
    """Return whether a value is a default, and not one that a user has given."""
    return isinstance(value, UnsetFloat)
