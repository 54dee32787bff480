"""Builds the problems that `normalise` finds, with the paths and wording of Go's JSON decoder."""

from typing import Any, Literal

from .types import Problem


class PendingProblem:
    """A problem under construction: each enclosing level prepends to its path."""

    __slots__ = ("aborts_decoding", "code", "detail", "expected", "go_path", "path", "struct_name")

    def __init__(self, path: str, code: Literal["unknown", "type", "format"], detail: str) -> None:
        self.path = path
        self.code = code
        self.detail = detail
        """The message of a format problem, or the JSON type of a value of the wrong type."""
        self.expected = ""
        """The Go type that was expected, for a value of the wrong type."""
        self.struct_name = ""
        """The name of the innermost struct around the problem."""
        self.go_path: list[str] = []
        """The path as Go reports it: without indexes and keys, innermost first."""
        self.aborts_decoding = False
        """Whether Go's decoder aborts here, and reports this instead of earlier errors."""

    def finish(self, root: str) -> Problem:
        """Return the Problem, with Kubernetes' wording."""
        if self.code == "unknown":
            return Problem(self.path, "unknown", f'unknown field "{self.path}"')
        if self.code == "format":
            return Problem(self.path, "format", self.detail)
        field_path = ".".join([self.struct_name or root, *reversed(self.go_path)])
        message = (
            f"json: cannot unmarshal {self.detail} into Go struct field {field_path}"
            f" of type {self.expected}"
        )
        return Problem(self.path, "type", message)


def prepend_path(
    problems: list[PendingProblem], start: int, part: str, struct_name: str = ""
) -> None:
    """Prepend `part` to the paths of the problems from index `start` on.

    If `part` is a field, `struct_name` names its Go struct. It is empty for an index or a key.
    """
    for problem in problems[start:]:
        separator = "." if problem.path and problem.path[0] != "[" else ""
        problem.path = f"{part}{separator}{problem.path}"
        if struct_name:
            problem.struct_name = problem.struct_name or struct_name
            problem.go_path.append(part)


def wrong_type(value: Any, expected: str) -> PendingProblem:
    """Return the problem of a value that does not fit the Go type `expected`."""
    if value.__class__ is int or value.__class__ is float:
        actual = f"number {value}" if expected.startswith("int") else "number"
    elif value.__class__ is bool:
        actual = "bool"
    elif value.__class__ is str:
        actual = "string"
    else:
        actual = "array" if value.__class__ is list else "object"
    problem = PendingProblem("", "type", actual)
    problem.expected = expected
    return problem


def add_wrong_string(
    problems: list[PendingProblem], key: str, value: Any, struct_name: str
) -> None:
    """Add the problem of a member or list item that should have been a string."""
    problems_before = len(problems)
    problems.append(wrong_type(value, "string"))
    prepend_path(problems, problems_before, key, struct_name)
