"""Runs the validation and table cases in `cases/*.txt`, each a change to a type's valid example.

A section begins with `VERB TYPE PATH`. The verb is `create`, `update`, a subresource, `warn` or
`print`. A line `given CHANGES` changes the example for the rest of its section. A case is
`CHANGES => RESULT`: the fields and reasons of the errors, `valid`, the fields of the warnings, or
the cells of the table row.

Changes are `path: YAML; path: YAML`, and `null` removes a field. A path or field that begins with
a dot continues the section's path. `!long 9` is a string of nine letters, `!times [9, x]` a list of
nine items, and `!keys [9, x]` a map with nine keys.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from pybernetes.machinery.errors import Invalid
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core import strategies, table
from pybernetes.services.apiserver.core.warnings import object_warnings
from tests.support.api_fuzz.templates import template
from tests.support.writes import NOW

from .conftest import Tree, Validator, changed

SET_BY_SERVER = ("status", "metadata.deletionTimestamp")


class Loader(yaml.CSafeLoader):
    """Reads YAML with the tags for large values."""


def _copies(loader: Loader, node: yaml.SequenceNode) -> list[object]:
    return [loader.construct_object(node.value[1], deep=True)] * int(node.value[0].value)


Loader.add_constructor("!long", lambda _, node: "a" * int(node.value))
Loader.add_constructor("!times", _copies)
Loader.add_constructor("!keys", lambda *of: {f"k{n}": each for n, each in enumerate(_copies(*of))})


@dataclass
class Case:
    """One line of a file, with its section."""

    verb: str
    type_name: str
    at: str
    given: str
    changes: str
    expected: str

    def parse(self, changes: str) -> Tree:
        pairs = (each.split(": ", 1) for each in changes.split("; ") if each)
        return {
            (self.at + path if path[0] == "." else path).strip("."): yaml.load(value, Loader)
            for path, value in pairs
        }

    def run(self) -> str:
        (served,) = (each for each in scheme.load().resources() if each.type.name == self.type_name)
        given = self.parse(self.given)
        changes = self.parse(self.changes)
        validator = Validator()
        example = changed(template(served.type), given)
        if self.verb not in ("create", "warn"):
            set_later = {path: given[path] for path in given if path.startswith(SET_BY_SERVER)}
            example = changed(validator.create(example), set_later)
        try:
            if self.verb == "print":
                strategy = strategies.for_resource(served.resource.group, served.resource.plural)
                row = table.row(changed(example, changes), strategy, NOW, include="None")
                return " | ".join(map(str, row["cells"])).strip()
            if self.verb == "warn":
                found = object_warnings.of_new(served.resource, validator.create(example, changes))
                return ", ".join(self.relative(each.split(": ")[0]) for each in found) or "none"
            if self.verb == "create":
                validator.create(example, changes)
            else:
                validator.update(example, changes, self.verb.removeprefix("update"))
        except Invalid as error:
            errors = (f"{self.relative(cause.field)} {cause.reason}" for cause in error.causes)
            return ", ".join(errors).replace("FieldValue", "")
        return "valid"

    def relative(self, field: str) -> str:
        if self.at and field.startswith(self.at):
            return "." + field.removeprefix(self.at).removeprefix(".")
        return field


def read_cases() -> Iterator[object]:
    section = []
    given = ""
    for file in sorted(Path(__file__).with_name("cases").glob("*.txt")):
        for number, line in enumerate(file.read_text().splitlines(), 1):
            if line.startswith("given "):
                given = line.removeprefix("given ")
            elif " => " in line:
                case = Case(*section, given, *line.split(" => "))
                yield pytest.param(case, id=f"{file.name}:{number}")
            elif line:
                section = [*line.split(), ""][:3]
                given = ""


@pytest.mark.parametrize("case", list(read_cases()))
def test_change_has_the_expected_result(case: Case) -> None:
    assert case.run() == case.expected
