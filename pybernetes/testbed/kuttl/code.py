"""Translates the steps of a kuttl test case into Python source that uses the `pyb` fixture.

`pybernetes explore` prints this code with a finding, as a normal test that reproduces it.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from ..core.kuttl import Command, Reference
from .reader import Case, Document

_VARIABLE_MARK = "\0"
"""Encloses a variable's name while a command is split into words."""


def setup_code(case: Case) -> Iterator[str]:
    """Yield the lines that come before the operator starts."""
    if any(step.test_step.commands for step in case.steps):
        yield "import os, subprocess"
        yield "env = dict(os.environ, NAMESPACE=pyb.namespace, KUBECONFIG=str(pyb.kubeconfig))"
    for path in dict.fromkeys(manifest.path for manifest in case.manifests):
        yield f"pyb.apply({_string_literals(path)}, force=True)"


def code_of(case: Case) -> Iterator[str]:
    """Yield the source of each step, as one text."""
    # kuttl patches an object that exists, so the code depends on what earlier steps have applied.
    applied: set[tuple[str, str, str]] = set()
    for step in case.steps:
        lines = []
        for deleted in step.test_step.delete:
            lines.append(
                _kubectl_code("delete", deleted, _selection(deleted), "--ignore-not-found")
            )
            # Forget the deleted objects. A deletion without a name counts for its whole kind.
            applied -= {
                (kind, name, namespace)
                for kind, name, namespace in applied
                if kind == deleted.kind and deleted.name in ("", name)
            }
        lines += (_command_code(command, case.directory) for command in step.test_step.commands)
        for document in step.applies:
            reference = document.reference
            key = (reference.kind, reference.name, reference.namespace)
            lines.append(_apply_code(document, exists=bool(reference.name) and key in applied))
            applied.add(key)
        lines += (f"# kuttl now checks {_string_literals(file)}" for file in step.assertion_files)
        yield "\n".join(lines)


def _selection(reference: Reference) -> str:
    """Return the argument with which kubectl selects the objects of a reference."""
    if reference.name:
        return reference.name
    selector = ",".join(map("=".join, reference.labels.items()))
    return f"-l={selector}" if selector else "--all"


def _string_literals(*texts: object) -> str:
    """Return the texts as Python string literals with commas between them: `"a", "b"`."""
    return ", ".join(json.dumps(str(text), ensure_ascii=False) for text in texts)


def _kubectl_code(verb: str, reference: Reference, *arguments: str) -> str:
    namespace = [f"-n={reference.namespace}"] if reference.namespace else []
    return f"pyb.kubectl({_string_literals(verb, reference.kind, *arguments, *namespace)})"


def _apply_code(document: Document, *, exists: bool) -> str:
    """Return the call that creates an object, or patches it if it `exists`."""
    reference = document.reference
    tree = document.tree
    if not exists:
        # Name the file if the object is alone in it; otherwise write the object as a dictionary.
        manifest = _string_literals(document.path) if document.is_alone else tree
        return f"pyb.apply({manifest}, force=True)"
    if reference.namespace:
        return _kubectl_code(
            "patch", reference, reference.name, "--type=merge", "-p", json.dumps(tree)
        )
    return f"pyb.patch({_string_literals(reference.kind, reference.name)}, {tree})"


def _command_code(command: Command, directory: Path) -> str:
    """Return the call that runs a command.

    Variables are looked up by the test, so that the report shows none of their values.
    """
    # `command.arguments` expands variables and splits the command into words. Giving each variable
    # its own marked name as its value shows where the variables end up in those words.
    possible_names = ["NAMESPACE", *re.findall(r"\w+", command.command)]
    marks = {name: f"{_VARIABLE_MARK}{name}{_VARIABLE_MARK}" for name in possible_names}
    words = command.arguments(marks)
    arguments = ", ".join(map(_word_code, words))
    check = not command.ignore_failure
    return (
        f"subprocess.run([{arguments}], cwd={_string_literals(directory)}, env=env, check={check})"
    )


def _word_code(marked: str) -> str:
    """Return the expression for one word of a command, in which variables are marked.

    For example, what was `--dir=$HOME` becomes `"--dir=" + env.get("HOME", "")`.
    """
    terms = []
    for index, part in enumerate(marked.split(_VARIABLE_MARK)):
        is_variable = index % 2 == 1
        if part:
            terms.append(
                f'env.get({_string_literals(part)}, "")' if is_variable else _string_literals(part)
            )
    return " + ".join(terms) or '""'
