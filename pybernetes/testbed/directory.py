"""A directory of YAML files as a scenario. docs/explore.md describes the layout."""

import asyncio
import json
import re
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path

from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.client.resources import UnknownResource
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource

from . import manifests
from .core.report import Step
from .explore.scenario import ExploreError, Scenario, Target

SETUP = "setup"
ESTABLISHED_S = 30.0
CRD = "CustomResourceDefinition"
INSTALLED_FIRST = ("Namespace", CRD)


@dataclass(frozen=True, slots=True)
class File:
    """A manifest, whose objects are applied or deleted."""

    path: Path
    objects: tuple[Json, ...]

    @property
    def is_deletion(self) -> bool:
        """Whether it is named like `*.delete.yaml`."""
        return self.path.stem.lower().rpartition(".")[2] == "delete"

    @property
    def code(self) -> str:
        """The lines that do the same in a normal test."""
        path = _quoted(str(self.path))
        if not self.is_deletion:
            return f"pyb.apply({path}, force=True)"
        if any(each["metadata"].get("namespace") for each in self.objects):
            return f'pyb.kubectl("delete", "--wait=false", "-f", {path})'
        return "\n".join(
            f"pyb.delete({_quoted(each['kind'])}, {_quoted(each['metadata']['name'])})"
            for each in self.objects
        )


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def read(directory: Path) -> tuple[list[File], list[File]]:
    """Return the files of the setup, and the steps. Raises ValueError and OSError."""
    setup: list[File] = []
    steps = []
    for path in _entries(directory):
        if not path.is_dir():
            steps.append(_file(path))
        elif path.name == SETUP:
            for entry in _entries(path):
                setup += map(_file, _entries(entry) if entry.is_dir() else [entry])
        elif _entries(path):
            raise ValueError(f"{path}: a scenario's only subdirectory is {SETUP}")
    if not steps:
        raise ValueError(f"{directory}: no steps; a step is a file such as 1-create.yaml")
    for file in setup:
        if file.is_deletion:
            raise ValueError(f"{file.path}: only a step can delete objects, not the setup")
    return setup, steps


def _entries(directory: Path) -> list[Path]:
    """Return the manifests and subdirectories by name, with 9 before 10."""

    def order(path: Path) -> list[str | int]:
        parts = re.split("([0-9]+)", path.name)
        return [int(part) if index % 2 else part for index, part in enumerate(parts)]

    visible = sorted(each for each in directory.iterdir() if not each.name.startswith("."))
    kept = (each for each in visible if each.is_dir() or each.suffix.lower() in manifests.SUFFIXES)
    return sorted(kept, key=order)


def _file(path: Path) -> File:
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


def scenario_of(directory: Path) -> Scenario:
    """Read a scenario. Raises ValueError and OSError."""
    setup, steps = read(directory)
    code = tuple(file.code for file in setup)
    return Scenario(partial(_steps, steps), partial(_setup, setup), code)


async def _setup(files: Sequence[File], target: Target) -> None:
    objects = [(file, tree) for file in files for tree in file.objects]
    for file, tree in sorted(objects, key=lambda each: each[1]["kind"] not in INSTALLED_FIRST):
        await _perform(file, tree, target)


async def _steps(files: Sequence[File], target: Target) -> AsyncGenerator[Step, None]:
    for file in files:
        for tree in file.objects:
            await _perform(file, tree, target)
        yield Step(file.path.name, file.code)


async def _perform(file: File, tree: Json, target: Target) -> None:
    """Apply or delete an object. Raises ExploreError."""
    client = target.connection.client.with_options(field_validation="Strict")
    name = tree["metadata"].get("name")
    try:
        resource = await target.connection.resources.resolve(tree["kind"], tree["apiVersion"])
        namespace = tree["metadata"].get("namespace") or target.namespace
        namespace = namespace if resource.namespaced else ""
        if file.is_deletion:
            await client.delete_raw(resource, name, namespace, propagation="Background")
        elif not name:
            await client.create_raw(resource, tree, namespace)
        else:
            stored = await client.patch_raw(
                resource, name, tree, namespace, patch_type=PatchType.APPLY, force=True
            )
            if stored["metadata"].get("deletionTimestamp"):
                raise ExploreError(f"{file.path}: {tree['kind']} {name} is still being deleted")
            if resource.kind == CRD:
                await _established(client, resource, stored)
    except UnknownResource:
        raise ExploreError(
            f"{file.path}: no kind {tree['kind']} in {tree['apiVersion']}; CRDs belong in the"
            f" scenario's subdirectory {SETUP}"
        ) from None
    except ApiError as error:
        raise ExploreError(f"{file.path}: {error.message}") from None
    except TimeoutError:
        raise ExploreError(
            f"{file.path}: CRD {name} is not established; does another CRD use its names?"
        ) from None


async def _established(client: ObjectsClient, crds: Resource, crd: Json) -> None:
    selector, since = f"metadata.name={crd['metadata']['name']}", crd["metadata"]["resourceVersion"]
    events = client.watch_raw(
        crds, resource_version=since, field_selector=selector, bookmarks=False
    )
    async with asyncio.timeout(ESTABLISHED_S), aclosing(events):
        while not any(
            (each["type"], each["status"]) == ("Established", "True")
            for each in crd.get("status", {}).get("conditions") or ()
        ):
            crd = (await anext(events)).object
