"""The schema determines how CEL reads the values of a JSON tree."""

from typing import Any

import pytest

from pybernetes.cel import types
from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CompileError, EvaluationError
from pybernetes.cel.overloads import Library
from pybernetes.cel.types import BYTES, DOUBLE, DURATION, DYN, STRING, TIMESTAMP, list_of

FIELDS = {
    "ratio": DOUBLE,
    "at": TIMESTAMP,
    "span": DURATION,
    "data": BYTES,
    "port": DYN,
    "ratios": list_of(DOUBLE),
    "times": list_of(TIMESTAMP),
    "set": list_of(STRING, keys=()),
    "owners": list_of(
        types.object_of("owner", lambda name: types.Field(name, STRING)), keys=("k",)
    ),
    "a__dash__b": STRING,
    "nothing": STRING,
}
SELF = types.object_of(
    "selfType",
    lambda name: (
        types.Field(name.replace("__dash__", "-"), FIELDS[name]) if name in FIELDS else None
    ),
)
TREE: dict[str, Any] = {
    "ratio": 2,
    "at": "2024-02-29T12:00:00Z",
    "span": "1h30m",
    "data": "aGk=",
    "port": "25%",
    "ratios": [1, 2.5],
    "times": ["2024-02-29", "2024-03-01"],
    "set": ["a", "b"],
    "owners": [{"k": "1", "v": "x"}, {"k": "2", "v": "y"}],
    "a-b": "dashed",
    "nothing": None,
}


def run(text: str) -> Any:
    return Environment({"self": SELF}).compile(text).evaluate({"self": TREE}, 10_000)[0]


@pytest.mark.parametrize(
    "text",
    [
        "self.ratio / 4.0 == 0.5 && type(self.ratio) == double",
        "self.at.getMonth() == 1 && self.at < timestamp('2025-01-01T00:00:00Z')",
        "self.span == duration('90m')",
        "self.data == b'hi' && size(self.data) == 2",
        "type(self.port) == string && self.port == '25%' && self.port != 25",
        "self.ratios.all(r, type(r) == double) && type(self.ratios[0]) == double",
        "self.times[0] < self.times[1] && timestamp('2024-03-01T00:00:00Z') in self.times",
        "self.times.map(t, t.getDate()) == [29, 1]",
        "self.set == ['b', 'a'] && self.set + ['a', 'c'] == ['c', 'b', 'a']",
        "self.owners == [self.owners[1], self.owners[0]]",
        "self.owners.size() == 2",
        "self.a__dash__b == 'dashed'",
        "!has(self.nothing) && has(self.ratio) && self.?nothing.orValue('none') == 'none'",
    ],
)
def test_values_have_the_types_of_their_schema(text: str) -> None:
    assert run(text) is True


def test_null_field_is_treated_as_missing() -> None:
    with pytest.raises(EvaluationError, match="no such key: nothing"):
        run("self.nothing == 'a'")


def test_object_literals_use_types_from_the_library() -> None:
    spec = types.object_of(
        "Object.spec", lambda name: types.Field(name, DYN) if name == "replicas" else None
    )
    root = types.object_of(
        "Object", lambda name: types.Field(name, spec) if name == "spec" else None
    )
    library = Library(find_type={"Object": root, "Object.spec": spec}.get)
    environment = Environment({"n": types.INT}, [library])
    program = environment.compile("Object{spec: Object.spec{replicas: n + 1}}")
    obj, _ = program.evaluate({"n": 2}, 1000)
    assert obj == {"spec": {"replicas": 3}}
    assert (program.type, obj.cel_type, obj["spec"].cel_type) == (root, root, spec)
    with pytest.raises(CompileError, match="undefined field 'size'"):
        environment.compile("Object.spec{size: 3}")
    with pytest.raises(CompileError, match="expected type of field 'spec' is 'Object.spec'"):
        environment.compile("Object{spec: 3}")


class Lazy(dict[str, Any]):
    """Variables that are computed when they are first read."""

    def get(self, key: str, default: Any = None) -> Any:
        return self[key]

    def __missing__(self, key: str) -> Any:
        self[key] = {"null": None, "one": 1}[key]
        return self[key]


def test_variables_can_be_computed_lazily() -> None:
    kinds = {"null": DYN, "one": types.INT}
    variables = types.object_of(
        "variables", lambda name: types.Field(name, kinds[name]) if name in kinds else None
    )
    environment = Environment({"variables": variables})
    program = environment.compile("variables.`null` == dyn(null) && variables.?one.orValue(0) == 1")
    assert program.evaluate({"variables": Lazy()}, 1000)[0] is True


def test_objects_are_compared_by_their_schema() -> None:
    owner = types.object_of("owner", lambda name: types.Field(name, STRING))
    fields = {"set": list_of(STRING, keys=()), "owners": list_of(owner, keys=("name",))}
    fields |= {"at": TIMESTAMP, "tree": DYN}
    kind = types.object_of(
        "selfType", lambda name: types.Field(name, fields[name]) if name in fields else None
    )
    program = Environment({"self": kind, "oldSelf": kind}).compile("self == oldSelf")
    one = {"set": ["a", "b"], "owners": [{"name": "x", "id": "1"}, {"name": "y", "id": "2"}]}
    one |= {"at": "2024-01-01T00:00:00Z", "tree": [1, {"deep": True}]}
    other = {"set": ["b", "a"], "owners": one["owners"][::-1], "at": "2024-01-01T01:00:00+01:00"}

    def equals(**changes: Any) -> Any:
        old = {**other, "tree": [1, {"deep": True}], **changes}
        return program.evaluate({"self": one, "oldSelf": old}, 1000)[0]

    assert equals() is True
    assert equals(set=["a", "c"]) is False
    assert equals(owners=[{"name": "x", "id": "1"}, {"name": "y", "id": "3"}]) is False
    assert equals(at="2024-01-01T01:00:00Z") is False
    assert equals(tree=[1, {"deep": 1}]) is False
