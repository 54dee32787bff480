"""Macro expansion: `has`, `all`, `map`, `cel.bind` and others become their own AST nodes.

Source: cel-go parser/macro.go, ext/comprehensions.go, ext/bindings.go, cel/library.go (optMap).
"""

from typing import Final

from .issues import Issues
from .tree import Bind, Call, Loop, Name, Node, Select

_QUANTIFIERS: Final = {
    "all": "all",
    "exists": "exists",
    "exists_one": "exists_one",
    "existsOne": "exists_one",
}
_TRANSFORMS: Final = ("transformList", "transformMap", "transformMapEntry")
_ACCUMULATOR: Final = "__result__"
"""The name that cel-go reserves for a loop's result, so that no loop variable may have it."""
_SORT_INPUT: Final = "@__sortBy_input__"
"""A hidden variable for the list that `sortBy` sorts, so that the list is evaluated once."""


def expand(
    offset: int, function: str, arguments: list[Node], issues: Issues, *, member: bool, binds: bool
) -> Node | None:
    """Expand a macro call; return None if the call is not a macro.

    With `member`, the first argument is the receiver. `binds` enables `cel.bind`.
    """
    if not member:
        if function != "has" or len(arguments) != 1:
            return None
        tested = arguments[0]
        if not isinstance(tested, Select) or tested.is_has:
            issues.report(tested.at, "invalid argument to has() macro")
            return tested
        return Select(at=offset, operand=tested.operand, field=tested.field, is_has=True)
    target = arguments[0]
    operands = arguments[1:]
    match function, operands:
        case "bind", [name, value, body] if binds and isinstance(target, Name):
            if target.name != "cel":
                return None
            names = _variable_names(
                issues, [name], "cel.bind() variable names must be simple identifiers"
            )
            return Bind(at=offset, name=names[0], value=value, body=body)
        case "optMap" | "optFlatMap", [name, body]:
            names = _variable_names(
                issues, [name], f"{function}() variable name must be a simple identifier"
            )
            is_flat = function == "optFlatMap"
            return Bind(
                at=offset, name=names[0], value=target, body=body, optional=True, is_flat=is_flat
            )
        case "sortBy", [name, key]:
            names = _variable_names(issues, [name], "argument is not an identifier")
            return _expand_sort_by(offset, target, names, key)
    return _expand_loop(offset, function, target, operands, issues)


def _expand_sort_by(offset: int, target: Node, names: tuple[str, ...], key: Node) -> Node:
    """Expand `sortBy`: compute the keys, then sort the list by them."""
    keys = Loop(
        at=offset,
        macro="map",
        collection=Name(at=offset, name=_SORT_INPUT),
        names=names,
        condition=None,
        transform=key,
    )
    arguments = [Name(at=offset, name=_SORT_INPUT), keys]
    body = Call(at=offset, function="@sortByAssociatedKeys", arguments=arguments, member=True)
    return Bind(at=offset, name=_SORT_INPUT, value=target, body=body)


def _expand_loop(
    offset: int, function: str, target: Node, operands: list[Node], issues: Issues
) -> Node | None:
    """Expand a comprehension; return None if the call is not one.

    The operands are the variables, an optional condition and a transform, as in
    `items.map(x, x > 0, x * 2)`. `filter`, `all` and the other quantifiers have no transform.
    """
    match function, operands:
        case "all" | "exists" | "exists_one" | "existsOne", [*names, body] if 0 < len(names) < 3:
            macro = _QUANTIFIERS[function]
            variable_names = _variable_names(issues, names, "argument must be a simple name")
            return Loop(
                at=offset, macro=macro, collection=target, names=variable_names, condition=body
            )
        case "filter", [name, body]:
            variable_names = _variable_names(issues, [name], "argument is not an identifier")
            return Loop(
                at=offset, macro="filter", collection=target, names=variable_names, condition=body
            )
        case "map", [name, *conditions, transform] if len(conditions) < 2:
            variable_names = _variable_names(issues, [name], "argument is not an identifier")
        case _, [key, value, *conditions, transform] if (
            function in _TRANSFORMS and len(conditions) < 2
        ):
            variable_names = _variable_names(issues, [key, value], "argument must be a simple name")
        case _:
            return None
    condition = conditions[0] if conditions else None
    return Loop(
        at=offset,
        macro=function,
        collection=target,
        names=variable_names,
        condition=condition,
        transform=transform,
    )


def _variable_names(issues: Issues, operands: list[Node], problem: str) -> tuple[str, ...]:
    """Return the variables that a macro declares; report `problem` for one that is no name."""
    names = tuple(node.name if isinstance(node, Name) else "" for node in operands)
    for node, name in zip(operands, names, strict=True):
        if not name:
            issues.report(node.at, problem)
            break
        if name == _ACCUMULATOR:
            issues.report(node.at, "iteration variable overwrites accumulator variable")
    if len(names) == 2 and names[0] and names[0] == names[1]:
        issues.report(operands[1].at, f"duplicate variable name: {names[0]}")
    return names
