"""Import cycles stay small, counting deferred and type-only imports too."""

import grimp

CYCLE_MODULES_MAX = 5
"""The largest today: `schema.types` names the handling of custom resources for type checking."""


def reachable(start: str, edges: dict[str, set[str]], within: set[str]) -> set[str]:
    found, pending = {start}, [start]
    while pending:
        new = (edges[pending.pop()] & within) - found
        found |= new
        pending += new
    return found


def cycles(imports: dict[str, set[str]]) -> list[list[str]]:
    """Return the strongly connected components that have more than one module."""
    importers: dict[str, set[str]] = {module: set() for module in imports}
    for module, imported in imports.items():
        for each in imported:
            importers[each].add(module)
    found, left = [], set(imports)
    while left:
        module = min(left)
        component = reachable(module, importers, reachable(module, imports, left))
        left -= component
        if len(component) > 1:
            found.append(sorted(component))
    return found


def test_cycles_are_found() -> None:
    imports = {"a": {"b"}, "b": {"c"}, "c": {"b", "d"}, "d": {"e"}, "e": {"f"}, "f": {"d"}}
    assert cycles(imports) == [["b", "c"], ["d", "e", "f"]]


def test_no_import_cycle_is_large() -> None:
    graph = grimp.build_graph("pybernetes", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert "pybernetes.services.controller.config" in imports
    assert [cycle for cycle in cycles(imports) if len(cycle) > CYCLE_MODULES_MAX] == []
