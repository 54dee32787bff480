"""Reads a kuttl test case, and the kuttl-test.yaml of its suite, for `pybernetes explore`.

A case is a directory of numbered files, and the files with one number form a step. A file's role
says whether its objects are applied ("apply"), must exist ("assert") or must not ("error"). Nothing
is skipped silently: what is merely ignored becomes a note, and what cannot be run a problem. All
problems are reported together.
"""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import field
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from pybernetes.api.meta_v1 import LabelSelector
from pybernetes.cel.environment import Program
from pybernetes.machinery import labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.json_values import without_nulls
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import manifests
from ..core import kuttl
from ..core.kuttl import Expression, Reference, TestAssert, TestStep, TestSuite
from .layout import GROUP, NAME, SUITE, is_case, objects_in, role_of


@dataclass(frozen=True, slots=True)
class Document:
    """An object to apply or to compare."""

    path: Path
    tree: Json
    reference: Reference
    is_alone: bool
    """Whether its file has no other object."""


@dataclass(slots=True)
class CaseStep:
    """One step of a test case, read from the files that have the same number."""

    name: str
    test_step: TestStep = field(default_factory=TestStep)
    """The step's TestStep object, read from `step_path`; the default if it has none."""
    step_path: Path | None = None
    checks: TestAssert = field(default_factory=TestAssert)
    """The step's TestAssert object, read from `checks_path`; the default if it has none."""
    checks_path: Path | None = None
    programs: dict[Expression, Program] = field(default_factory=dict)
    """The compiled CEL expressions of `checks`."""
    applies: list[Document] = field(default_factory=list)
    asserts: list[Document] = field(default_factory=list)
    errors: list[Document] = field(default_factory=list)

    @property
    def assertion_files(self) -> list[Path]:
        """The files that assert something."""
        paths = {document.path for document in self.asserts + self.errors}
        only_sets_timeout = self.checks == TestAssert(timeout=self.checks.timeout)
        if self.checks_path and not only_sets_timeout:
            paths.add(self.checks_path)
        return sorted(paths)


class _TestFile(msgspec.Struct, rename="camel"):
    """kuttl's TestFile header, which restricts its file to test runs with certain labels."""

    test_run_selector: LabelSelector | None = None


class Case:
    """A kuttl test case, with its steps and the settings of its suite."""

    def __init__(self, directory: Path, setup: Path, *, is_deployed: bool = False) -> None:
        """Read the case in a directory. Raises one ValueError with all problems, and OSError.

        The suite's commands are not run. They must be replaced by the manifests in `setup`, or by
        `--deploy` (`is_deployed`).
        """
        self.directory = directory
        self.suite = TestSuite()
        self.suite_path = _suite_above(directory)
        self.manifests: list[Document] = []
        """What the suite installs."""
        self.notes: list[str] = []
        self._problems: list[str] = []
        if self.suite_path:
            with self._collect_problems(self.suite_path):
                self._read_suite(self.suite_path, is_set_up=is_deployed or setup.is_dir())
        else:
            self.notes.append(f"no {SUITE} found; the default timeout is {kuttl.TIMEOUT_S} s")
        files_by_step = self._files_by_step(setup)
        self.steps = [self._read_step(files_by_step[number]) for number in sorted(files_by_step)]
        if not self.steps:
            self._problems.append("no steps; a step is a file such as 00-create.yaml")
        if self._problems:
            lines = (f"{directory}: cannot run this kuttl test:", *dict.fromkeys(self._problems))
            raise ValueError("\n  ".join(lines))

    @contextmanager
    def _collect_problems(self, source: object) -> Iterator[None]:
        """Record an error in the block as a problem of `source`, and go on after the block."""
        try:
            yield
        except OSError as error:
            self._problems.append(f"{source}: {error.strerror}")
        except (ValueError, msgspec.ValidationError, BadRequest) as error:
            self._problems.append(f"{source}: {str(error).removeprefix(f'{source}: ')}")

    def _parse[T](self, path: Path, tree: Json, kind: type[T]) -> T:
        """Convert an object of kuttl.dev, and add a note about its fields that are not used."""
        tree = without_nulls(tree | {"apiVersion": None, "kind": None, "metadata": None})
        parsed = msgspec.convert(tree, kind)
        if unused := ", ".join(kuttl.unused_fields(tree, msgspec.to_builtins(parsed))):
            self.notes.append(f"{path}: not used: {unused}")
        return parsed

    def _read_suite(self, path: Path, *, is_set_up: bool) -> None:
        self.notes.append(f"{path} is the test's suite")
        suite = self.suite = self._parse(path, _suite_in(path), TestSuite)
        if suite.commands and is_set_up:
            self.notes.append(f"{path}: commands: not run; --deploy or setup/ replaces them")
        elif suite.commands:
            self._problems.append(
                f"{path}: commands: not supported in a TestSuite; replace them with --deploy, or"
                " with a subdirectory setup in the test, which may be empty"
            )
        for key, names in (("crdDir", [suite.crd_dir]), ("manifestDirs", suite.manifest_dirs)):
            for name in filter(None, names):
                with self._collect_problems(f"{path}: {key}: {name}"):
                    root = _resolve_suite_path(path, name)
                    below = (file for file in root.rglob("*") if file.suffix in manifests.SUFFIXES)
                    files = sorted(below) if root.is_dir() else [root]
                    for file in files:
                        self._read_manifest(file, only_crds=key == "crdDir")

    def _read_manifest(self, path: Path, *, only_crds: bool) -> None:
        trees = objects_in(path)
        for tree in trees:
            if only_crds and tree["kind"] != "CustomResourceDefinition":
                self.notes.append(f"{path}: {tree['kind']}: ignored, as by kuttl: not a CRD")
            else:
                self.manifests.append(_document(path, tree, "apply", is_alone=len(trees) == 1))

    def _files_by_step(self, setup: Path) -> dict[int, list[Path]]:
        """Return the case's files by step number: `01-assert.yaml` belongs to step 1."""
        steps: dict[int, list[Path]] = {}
        others = []
        for path in sorted(self.directory.iterdir()):
            patterns = (".*", setup.name, SUITE, *self.suite.ignore_files)
            if any(fnmatchcase(path.name, pattern) for pattern in patterns):
                continue
            match = NAME.fullmatch(path.name)
            if not match or not match["index"]:
                others.append(path.name)
                continue
            files = sorted(path.iterdir()) if path.is_dir() else [path]
            if files:
                steps.setdefault(int(match["index"]), []).extend(files)
        if others:
            self.notes.append(
                f"{self.directory}: not steps, since kuttl needs names like 00-name.yaml:"
                f" {', '.join(others)}"
            )
        return steps

    def _read_step(self, files: list[Path]) -> CaseStep:
        """Read a step's files, and those that its TestStep names."""
        # A step is named after its first file to apply, or else after its first file.
        namesake = next((file for file in files if role_of(file) == "apply"), files[0])
        step = CaseStep(str(namesake.relative_to(self.directory)))
        for path in files:
            with self._collect_problems(path):
                if not NAME.fullmatch(path.name) or path.is_dir():
                    raise ValueError("a step's directory can have only files like name.yaml")
                if path.name.endswith(".gotmpl.yaml"):
                    raise ValueError("templates are not supported")
                self._read_file(step, path, role_of(path))
        test_step = step.test_step
        unsupported = [key for key in ("kubeconfig", "context") if getattr(test_step, key)]
        unsupported += [
            f"commands[{index}].background"
            for index, command in enumerate(test_step.commands)
            if command.background
        ]
        self._problems += [f"{step.step_path}: {key}: not supported" for key in unsupported]
        for role, names in (
            ("apply", test_step.apply),
            ("assert", test_step.assert_),
            ("error", test_step.error),
        ):
            for name in names:
                with self._collect_problems(f"{step.step_path}: {role}: {name}"):
                    root = self.directory / _require_local_path(kuttl.expand(name, os.environ))
                    paths = sorted(root.glob("*.yaml")) if root.is_dir() else [root]
                    for path in paths:
                        self._read_file(step, path, role)
        return step

    def _read_file(self, step: CaseStep, path: Path, role: str) -> None:
        """Add the objects of one file to a step."""
        trees = objects_in(path)
        headers = [
            tree
            for tree in trees
            if tree["kind"] == "TestFile" and tree["apiVersion"].startswith(GROUP)
        ]
        for tree in headers:
            selector = self._parse(path, tree, _TestFile).test_run_selector
            # A run has no labels here, so the selector must match an empty set.
            if not labels.from_label_selector(selector).matches({}):
                self.notes.append(f"{path}: ignored, as by kuttl without --test-run-labels")
                return
        documents = {"apply": step.applies, "assert": step.asserts, "error": step.errors}[role]
        for tree in trees:
            if tree in headers:
                continue
            with self._collect_problems(f"{path}: {tree['kind']}"):
                if tree["apiVersion"].startswith(GROUP):
                    self._store_kuttl_object(step, path, tree, role)
                elif tree["kind"] in ("TestStep", "TestAssert"):
                    raise ValueError(f"apiVersion: must be {GROUP}v1beta1")
                else:
                    documents.append(_document(path, tree, role, is_alone=len(trees) == 1))

    def _store_kuttl_object(self, step: CaseStep, path: Path, tree: Json, role: str) -> None:
        """Store a step's TestStep or TestAssert. Raises ValueError for any other kuttl object."""
        if (tree["kind"], role) == ("TestStep", "apply"):
            if step.step_path:
                raise ValueError(f"the step already has one, in {step.step_path.name}")
            step.test_step = self._parse(path, tree, TestStep)
            step.step_path = path
        elif (tree["kind"], role) == ("TestAssert", "assert"):
            if step.checks_path:
                self.notes.append(f"{step.checks_path}: kuttl uses only a step's last TestAssert")
            step.checks = self._parse(path, tree, TestAssert)
            step.checks_path = path
            step.programs = step.checks.programs()
        else:
            raise ValueError(
                "not allowed here; a TestStep belongs in a file like 00-name.yaml, and a TestAssert"
                " in 00-assert.yaml"
            )


def _document(path: Path, tree: Json, role: str, *, is_alone: bool) -> Document:
    metadata = without_nulls(tree.get("metadata") or {})
    if not isinstance(metadata, dict):
        raise ValueError("metadata: must be a map")
    if role == "apply" and not (metadata.get("name") or metadata.get("generateName")):
        raise ValueError("metadata.name: Required value")
    fields = metadata | {"apiVersion": tree["apiVersion"], "kind": tree["kind"]}
    return Document(path, tree, msgspec.convert(fields, Reference), is_alone)


def _require_local_path(name: str) -> str:
    if re.match(r"\w+://", name):
        raise ValueError("URLs are not supported; download the file")
    if not name:
        raise ValueError("the path is empty")
    return name


def _suite_above(directory: Path) -> Path | None:
    """Return the nearest kuttl-test.yaml within the repository."""
    for parent in (directory.resolve() / SUITE).parents:
        if (parent / SUITE).is_file():
            return Path(os.path.relpath(parent / SUITE))
        if (parent / ".git").exists():
            break
    return None


def _suite_in(path: Path) -> Json:
    suites = [tree for tree in objects_in(path) if tree["kind"] == "TestSuite"]
    if not suites:
        raise ValueError(f"{path}: has no TestSuite")
    return suites[-1]


def _resolve_suite_path(suite: Path, name: str) -> Path:
    """Resolve a path in a suite. kuttl runs either beside the suite, or elsewhere with --config."""
    beside_suite = suite.parent / _require_local_path(name)
    return beside_suite if beside_suite.exists() else Path(name)


def cases_in(directory: Path) -> list[Path]:
    """Return the test cases in a directory, and in the `testDirs` of its kuttl-test.yaml."""
    roots = {directory}
    path = directory / SUITE
    if path.is_file():
        try:
            suite = msgspec.convert(without_nulls(_suite_in(path)), TestSuite)
        except msgspec.ValidationError as error:
            raise ValueError(f"{path}: {error}") from None
        roots.update(_resolve_suite_path(path, name) for name in suite.test_dirs)
    return sorted(child for root in roots for child in root.glob("*/") if is_case(child))
