"""Defaults that can be told apart from the same value given by a user.

One setting, such as `strict`, may then change another's default without overriding a choice.
"""


class UnsetStr(str):
    """A string that is a setting's default."""

    __slots__ = ()


class UnsetFloat(float):
    """A number that is a setting's default."""

    __slots__ = ()


def is_unset(value: object) -> bool:
    """Return whether a value is a default, and not one that a user has given."""
    return isinstance(value, UnsetStr | UnsetFloat)
