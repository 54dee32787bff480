"""CEL runtime costs and cost estimates match Kubernetes."""

from typing import Any

import pytest

from pybernetes.cel import types
from pybernetes.cel.environment import Environment
from pybernetes.cel.types import BOOL, DOUBLE, INT, STRING, CelType, list_of, map_of

REQUEST = 3 * 1024 * 1024
FIELDS: dict[str, tuple[CelType, Any]] = {
    "n": (INT, 5),
    "s": (STRING, "a string of 24 letters.."),
    "ns": (list_of(INT), [1, 1, 2, 2, 3, 3, 4, 5]),
    "m": (map_of(STRING, INT), {"b": 1, "d": 2}),
}
SELF = types.object_of(
    "selfType", lambda name: types.Field(name, FIELDS[name][0]) if name in FIELDS else None
)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "cost"),
    [
        ("self.n <= self.n", 5),
        ("self.n == 5 || self.n == 6", 3),
        ("self.n == 6 || self.n == 5", 6),
        ("has(self.n)", 1),
        ("self.s == self.s", 7),
        ("self.s.matches('^[^0-9]*$')", 11),
        ("self.n > 1 ? self.n : 0", 4),
        ("type(self.n) == int", 4),
        ("self.n in [1, 5]", 2),
        ("2 in self.ns", 10),
        ("self.ns.all(e, e > 0)", 43),
        ("self.ns.exists(e, e > 2)", 36),
        ("self.ns.exists_one(e, e > 4)", 22),
        ("!self.ns.all(e, e < 2)", 21),
        ("size(self.ns.filter(e, e % 2 == 0)) == 3", 68),
        ("self.ns.transformList(i, e, e > 2, e * 2).size() > 0", 77),
        ("self.m.all(k, self.m[k] > 0)", 17),
        ("self.m.transformMap(k, v, v + 1).size() == 2", 15),
        ("self.m[?'b'].orValue(0) == 1", 4),
    ],
)
def test_runtime_cost_matches_kubernetes(text: str, cost: int) -> None:
    values = {"self": {name: value for name, (_, value) in FIELDS.items()}}
    assert Environment({"self": SELF}).compile(text).evaluate(values, 1000)[1] == cost


@pytest.mark.parametrize(
    ("text", "kind", "cost"),
    [
        ("self.all(x, true)", list_of(DOUBLE, (REQUEST - 2) // 2), 4718591),
        ("self.all(x, true)", list_of(DOUBLE, 10), 32),
        ("self.all(x, true)", map_of(STRING, BOOL, (REQUEST - 2) // 10), 943718),
        ("self.all(x, self.all(y, true))", list_of(DOUBLE, 10), 352),
        ("self[1] == self[1]", list_of(STRING.sized(REQUEST - 2), 8), 314577),
        ("self.contains('test')", STRING.sized(REQUEST - 2), 314574),
        ("self.matches('x')", STRING.sized(200), 22),
        ("size(self + 'hello') > size('hello')", STRING.sized(16), 7),
        ("self == 'x'", STRING.sized(0), 1),
        ("oldSelf.size() == self.size()", map_of(STRING, INT, 10), 5),
    ],
)
def test_estimated_cost_matches_kubernetes(text: str, kind: CelType, cost: int) -> None:
    program = Environment({"self": kind, "oldSelf": kind}).compile(text)
    assert program.estimate(kind) == cost
