"""The lines that perform a test case's steps in a normal test."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from ..core.kuttl import Command, Reference
from .reader import Case, Document

VARIABLES = {"NAMESPACE": "pyb.namespace", "KUBECONFIG": "str(pyb.kubeconfig)"}


def setup_code(case: Case) -> Iterator[str]:
    """Yield the lines that come before the operator starts."""
    if any(each.step.commands for each in case.steps):
        yield "import os, subprocess"
        yield f"env = dict(os.environ, {', '.join(map('='.join, VARIABLES.items()))})"
    for path in dict.fromkeys(each.path for each in case.manifests):
        yield f"pyb.apply({_quoted(path)}, force=True)"


def code_of(case: Case) -> Iterator[str]:
    """Yield the lines of each step."""
    applied: set[tuple[str, str, str]] = set()
    for step in case.steps:
        lines = []
        for each in step.step.delete:
            which = each.name or ",".join(map("=".join, each.labels.items()))
            which = each.name or (f"-l={which}" if which else "--all")
            lines.append(_kubectl("delete", each, which, "--ignore-not-found"))
            applied -= {k for k in applied if k[0] == each.kind and each.name in ("", k[1])}
        lines += (_command(each, case.directory) for each in step.step.commands)
        for document in step.applies:
            key = (document.reference.kind, document.reference.name, document.reference.namespace)
            lines.append(_apply(document, exists=bool(key[1]) and key in applied))
            applied.add(key)
        lines += (f"# kuttl now checks {_quoted(each)}" for each in step.assertion_files)
        yield "\n".join(lines)


def _quoted(*texts: object) -> str:
    return ", ".join(json.dumps(str(each), ensure_ascii=False) for each in texts)


def _kubectl(verb: str, reference: Reference, *arguments: str) -> str:
    namespace = [f"-n={reference.namespace}"] if reference.namespace else []
    return f"pyb.kubectl({_quoted(verb, reference.kind, *arguments, *namespace)})"


def _apply(document: Document, *, exists: bool) -> str:
    reference = document.reference
    tree = document.tree
    if not exists:
        return f"pyb.apply({_quoted(document.path) if document.is_alone else tree}, force=True)"
    if reference.namespace:
        return _kubectl("patch", reference, reference.name, "--type=merge", "-p", json.dumps(tree))
    return f"pyb.patch({_quoted(reference.kind, reference.name)}, {tree})"


def _command(command: Command, directory: Path) -> str:
    """Variables are looked up by the test, so that the report shows none of their values."""
    words = command.arguments(
        {name: f"\0{name}\0" for name in re.findall(r"\w+", f"NAMESPACE {command.command}")}
    )
    arguments = ", ".join(map(_word, words))
    check = not command.ignore_failure
    return f"subprocess.run([{arguments}], cwd={_quoted(directory)}, env=env, check={check})"


def _word(marked: str) -> str:
    parts = [(index % 2, _quoted(part)) for index, part in enumerate(marked.split("\0")) if part]
    return (
        " + ".join(f'env.get({part}, "")' if is_name else part for is_name, part in parts) or '""'
    )
