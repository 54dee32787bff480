"""There are no import cycles, counting deferred and type-only imports too."""

from graphlib import TopologicalSorter

import grimp
import pytest


@pytest.mark.core
def test_there_are_no_import_cycles() -> None:
    graph = grimp.build_graph("pybernetes", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert "pybernetes.services.controller.config" in imports
    TopologicalSorter(imports).prepare()  # raises CycleError, which lists the modules
