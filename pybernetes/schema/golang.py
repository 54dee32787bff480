"""Formats JSON values as Go does, so that error messages match Kubernetes'.

Source: Go's package fmt.
"""

import json
from typing import Any


def text(value: Any) -> str:
    """Return a value as `%v` prints it: `map[a:1 b:[x y]]`."""
    match value:
        case dict():
            members = " ".join(f"{key}:{text(value[key])}" for key in sorted(value))
            return f"map[{members}]"
        case list():
            return f"[{' '.join(text(item) for item in value)}]"
        case None:
            return "<nil>"
        case bool():
            return "true" if value else "false"
        case _:
            return str(value)


def pointer(value: Any) -> str:
    """Return a pointer to a value as `%v` prints it."""
    return f"&{{{text(value)}}}"


def string(value: Any) -> str:
    """Return a value as `%s` prints it, including the `%!s(...)` form for non-strings."""
    match value:
        case str() | dict() | list():
            return text(value)
        case None:
            return "%!s(<nil>)"
        case _:
            return f"%!s({type_of(value)}={text(value)})"


def type_of(value: Any) -> str:
    """Return the Go type that a JSON value decodes to."""
    match value:
        case None:
            return "%!s(<nil>)"
        case bool():
            return "bool"
        case int():
            return "int64"
        case float():
            return "float64"
        case str():
            return "string"
        case list():
            return "[]interface {}"
        case _:
            return "map[string]interface {}"


def syntax(value: Any) -> str:
    """Return a value in Go syntax, as `%#v` prints it."""
    match value:
        case dict():
            members = ", ".join(f"{json.dumps(key)}:{syntax(value[key])}" for key in sorted(value))
            return f"map[string]interface {{}}{{{members}}}"
        case list():
            return f"[]interface {{}}{{{', '.join(syntax(item) for item in value)}}}"
        case None:
            return "interface {}(nil)"
        case _:
            return json.dumps(value, ensure_ascii=False)
