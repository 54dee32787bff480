"""Reads a directory of YAML files as a scenario for `pybernetes explore`.

Each file is one step, in the order of their names: its objects are applied or, for `*.delete.yaml`,
deleted. The subdirectory `setup` is applied before the operator starts. A kuttl test case is
recognized, and passed on to `kuttl/`. docs/explore.md describes the layout.
"""

import json
import re
from collections.abc import AsyncGenerator, Sequence
from functools import partial
from pathlib import Path

from pybernetes.client.connection import Connection
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import applying, manifests
from .core.client_configs import CRD
from .core.report import Step
from .explore.scenario import Scenario, Target
from .kuttl import layout
from .writes import attribute_errors_to, write_with_retry

SETUP = "setup"
CHAINSAW = "chainsaw.kyverno.io/"
"""The API group of Chainsaw, a test tool whose files are recognized only to reject them."""
INSTALLED_FIRST = ("Namespace", CRD)


@dataclass(frozen=True, slots=True)
class File:
    """A manifest, whose objects are applied or deleted."""

    path: Path
    objects: tuple[Json, ...]

    @property
    def is_deletion(self) -> bool:
        """Whether it is named like `*.delete.yaml`."""
        return self.path.stem.lower().split(".")[-1] == "delete"

    @property
    def code(self) -> str:
        """The Python lines that do the same with the pytest fixture `pyb`, to reproduce a bug."""
        path = _quote(str(self.path))
        if not self.is_deletion:
            return f"pyb.apply({path}, force=True)"
        if any(obj["metadata"].get("namespace") for obj in self.objects):
            return f'pyb.kubectl("delete", "--wait=false", "-f", {path})'
        return "\n".join(
            f"pyb.delete({_quote(obj['kind'])}, {_quote(obj['metadata']['name'])})"
            for obj in self.objects
        )


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def read(directory: Path) -> tuple[list[File], list[File]]:
    """Return the files of the setup, and the steps. Raises ValueError and OSError."""
    steps = []
    for path in _sorted_entries(directory):
        if not path.is_dir():
            steps.append(_read_file(path))
        elif path.name != SETUP and _sorted_entries(path):
            raise ValueError(f"{path}: a scenario's only subdirectory is {SETUP}")
    if not steps:
        raise ValueError(f"{directory}: no steps; a step is a file such as 1-create.yaml")
    return _read_setup(directory / SETUP), steps


def _read_setup(directory: Path) -> list[File]:
    entries = _sorted_entries(directory) if directory.is_dir() else []
    paths: list[Path] = []
    for entry in entries:
        paths += _sorted_entries(entry) if entry.is_dir() else [entry]
    # Reading a kustomization or a chart fails with the advice to use --deploy. Try those first,
    # since the patches and templates next to them would fail with less helpful errors.
    for path in paths:
        if path.name in manifests.TEMPLATES:
            _read_file(path)
    files = [_read_file(path) for path in paths]
    for file in files:
        if file.is_deletion:
            raise ValueError(f"{file.path}: only a step can delete objects, not the setup")
    return files


def _sorted_entries(directory: Path) -> list[Path]:
    """Return the manifests and subdirectories by name, with 9 before 10."""

    def order(path: Path) -> list[str | int]:
        parts = re.split("([0-9]+)", path.name)  # text and digits alternate
        return [int(part) if index % 2 else part for index, part in enumerate(parts)]

    visible = sorted(entry for entry in directory.iterdir() if not entry.name.startswith("."))
    kept = (
        entry for entry in visible if entry.is_dir() or entry.suffix.lower() in manifests.SUFFIXES
    )
    return sorted(kept, key=order)


def _read_file(path: Path) -> File:
    """Read a manifest, and check the names of its objects. Raises ValueError and OSError."""
    if path.is_dir():
        raise ValueError(f"{path}: {SETUP} can have only one level of subdirectories")
    file = File(path, tuple(manifests.objects(path)))
    for tree in file.objects:
        metadata = tree.get("metadata")
        metadata = metadata if isinstance(metadata, dict) else {}
        name = metadata.get("name")
        if not name and not file.is_deletion:
            name = metadata.get("generateName")
        if not name:
            raise ValueError(f"{path}: {tree['kind']}: metadata.name: Required value")
        for field, value in (("name", name), ("namespace", metadata.get("namespace") or "")):
            if not isinstance(value, str):
                raise ValueError(f"{path}: {tree['kind']}: metadata.{field}: must be a string")
    return file


def scenario_of(directory: Path, *, is_deployed: bool = False) -> Scenario:
    """Read a plain scenario or a kuttl test case. Raises ValueError and OSError.

    `is_deployed` says that `--deploy` replaces the commands of a kuttl suite.
    """
    entries = [entry for entry in _sorted_entries(directory) if entry.name != SETUP]
    for path in (*entries, *directory.glob("*/chainsaw-test.y*ml")):
        if layout.has_group(path, CHAINSAW):
            raise ValueError(
                f"{path}: Chainsaw tests are not supported; a scenario is a kuttl test case, or"
                " a directory of manifests such as 1-create.yaml"
            )
    has_kuttl_case = any(map(layout.is_case, (directory, *entries)))
    if has_kuttl_case or (directory / layout.SUITE) in entries:
        return _kuttl_scenario(directory, is_deployed)
    setup, steps = read(directory)
    code = tuple(file.code for file in setup)
    return Scenario(
        steps=partial(_perform_steps, steps), setup=partial(_apply_setup, setup), code=code
    )


def _kuttl_scenario(directory: Path, is_deployed: bool) -> Scenario:
    from .kuttl import code, reader, steps  # CEL is slow to import

    if not layout.is_case(directory) and (cases := reader.cases_in(directory)):
        title = f"{directory} is a kuttl test suite; explore one of its test cases:"
        raise ValueError("\n  ".join((title, *map(str, cases))))
    case = reader.Case(directory, directory / SETUP, is_deployed=is_deployed)
    setup = _read_setup(directory / SETUP)
    return Scenario(
        steps=partial(steps.steps, case),
        setup=partial(steps.set_up, case, partial(_apply_setup, setup)),
        code=(*code.setup_code(case), *(file.code for file in setup)),
        notes=tuple(dict.fromkeys(case.notes)),
    )


async def _apply_setup(files: Sequence[File], target: Target) -> None:
    objects = [(file, tree) for file in files for tree in file.objects]
    first = [(file, tree) for file, tree in objects if tree["kind"] in INSTALLED_FIRST]
    rest = [(file, tree) for file, tree in objects if tree["kind"] not in INSTALLED_FIRST]
    for file, tree in first + rest:
        await _perform(file, tree, target)


async def _perform_steps(files: Sequence[File], target: Target) -> AsyncGenerator[Step]:
    for file in files:
        for tree in file.objects:
            await _perform(file, tree, target)
        yield Step(file.path.name, file.code)


async def _perform(file: File, tree: Json, target: Target) -> None:
    """Apply or delete an object. Raises ExploreError."""
    write = _delete if file.is_deletion else applying.apply
    with attribute_errors_to(file.path, tree["kind"], tree["apiVersion"]):
        await write_with_retry(partial(write, target.connection, tree, target.namespace), target)


async def _delete(connection: Connection, tree: Json, namespace: str) -> Json:
    resource = await connection.resources.resolve(tree["kind"], tree["apiVersion"])
    namespace = (tree["metadata"].get("namespace") or namespace) if resource.namespaced else ""
    name = tree["metadata"]["name"]
    return await connection.client.delete_raw(resource, name, namespace, propagation="Background")
