"""Compiles the modules that a cluster's start imports, on every core. The virtualenv runs this.

A start would compile them on one core, and most installed modules are not needed for it. The set
is what ENTRY_POINTS import unconditionally. Python compiles any other module when it is imported.
"""

import py_compile
import re
import sysconfig
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from importlib.util import resolve_name
from multiprocessing import get_context
from pathlib import Path

ENTRY_POINTS = (
    "pybernetes/__main__.py",
    "pybernetes/cli/main.py",
    "pybernetes/cli/kind.py",
    "pybernetes/cluster/supervisor.py",
    "pybernetes/services/*/__main__.py",
    # Functions import these.
    "pybernetes/cluster/pki/issuer.py",
    "pybernetes/engine/shim/server.py",
    "pybernetes/operations/kind/create.py",
    "pybernetes/operations/kind/node.py",
    "pybernetes/services/nodeagent/runtime/process/runtime.py",
    "pybernetes/transport/*.py",
    "grpc/aio/__init__.py",
    "jwt/__init__.py",
    "yaml/__init__.py",
)
"""The files where the search for imports begins.

A test compares the result of the search with what a start really imports.
"""
TOP_LEVEL_IMPORT = re.compile(r"\n(?:from ([\w.]+) )?import (\([^)]*|[^#\n]+)")
"""Matches an import statement that is not indented.

Parsing the files would take as long as compiling them. A false match does no harm.
"""
FILES_PER_TASK = 16


def main() -> None:
    """Prepare the virtualenv of this interpreter."""
    site = Path(sysconfig.get_path("purelib"))
    sources = find_sources(site)
    create_cache_directories(sources.values())
    # The default, a fork server, would start one more interpreter.
    with ProcessPoolExecutor(mp_context=get_context("fork")) as pool:
        list(pool.map(compile_file, start_files(sources, site), chunksize=FILES_PER_TASK))


def find_sources(site: Path) -> dict[str, Path]:
    """Return the source file of each installed module, by the module's name."""
    sources = {}
    for file in site.rglob("*.py"):
        parts = file.parts[len(site.parts) :]
        module = ".".join(parts).removesuffix(".py").removesuffix(".__init__")
        sources[module] = file
    return sources


def create_cache_directories(files: Iterable[Path]) -> None:
    """Create the `__pycache__` directory beside each file.

    Otherwise a command under sudo would create them, and the user could not delete its files.
    """
    for directory in {file.parent for file in files}:
        (directory / "__pycache__").mkdir(exist_ok=True)


def compile_file(file: Path) -> None:
    """Write a module's bytecode where an import looks for it."""
    py_compile.compile(str(file), doraise=True)


def start_files(sources: dict[str, Path], site: Path) -> Iterator[Path]:
    """Yield the source of each module that ENTRY_POINTS lead to, as it is found."""
    unvisited = dict(sources)
    entry_files = {file for pattern in ENTRY_POINTS for file in site.glob(pattern)}
    pending = [module for module, file in sources.items() if file in entry_files]
    while pending:
        module = pending.pop()
        file = unvisited.pop(module, None)
        if file is None:
            continue
        yield file
        parent = module.rpartition(".")[0]
        package = module if file.name == "__init__.py" else parent
        pending.append(parent)
        pending += _imported_names(file.read_text("utf-8", errors="replace"), package)


def _imported_names(source: str, package: str) -> Iterator[str]:
    """Yield the full name of everything that is imported. Some names are not those of modules."""
    for origin, listed in TOP_LEVEL_IMPORT.findall(f"\n{source}"):
        names = re.findall(r"[\w.]+", listed)
        if not origin:
            yield from names
            continue
        try:
            module = resolve_name(origin, package)
        except ImportError:  # an example in a docstring
            continue
        yield module
        yield from (f"{module}.{name}" for name in names)


if __name__ == "__main__":
    main()
