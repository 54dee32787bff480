"""The fast `dataclass` decorator behaves like the standard library's."""

import copy
import dataclasses
import inspect
import pickle
from typing import Any, ClassVar

import pytest

from pybernetes.primitives import dataclass as fast

DECORATORS = pytest.mark.parametrize("decorator", [fast.dataclass, dataclasses.dataclass])


@fast.dataclass(frozen=True, slots=True)
class Point:
    """Defined at module level so that pickle can import it."""

    x: int
    y: int = 2
    names: list[str] = dataclasses.field(default_factory=list)


def define_class(decorator: Any, **options: bool) -> Any:
    @decorator(**options)
    class Written:
        kind: ClassVar[str] = "Written"
        first: int
        second: str = "b"
        third: list[int] = dataclasses.field(default_factory=list)
        unshown: int = dataclasses.field(default=4, repr=False)
        uncompared: int = dataclasses.field(default=5, compare=False)
        unhashed: int = dataclasses.field(default=6, hash=False)
        counted: int = dataclasses.field(default=7, init=False)
        collected: list[int] = dataclasses.field(default_factory=lambda: [8], init=False)

    return Written


def outcome(call: Any) -> str:
    """Return the repr of a call's result, or a description of its error."""
    try:
        return repr(call())
    except (TypeError, AttributeError) as error:
        return type(error).__name__ + (str(error) if isinstance(error, TypeError) else "")


@pytest.mark.sampled
@pytest.mark.parametrize("frozen", [True, False])
@pytest.mark.parametrize("slots", [True, False])
@pytest.mark.parametrize("kw_only", [True, False])
@pytest.mark.parametrize("eq", [True, False])
def test_behavior_matches_the_standard_library_for_all_options(
    frozen: bool, slots: bool, kw_only: bool, eq: bool
) -> None:
    def outcomes(decorator: Any) -> list[str]:
        cls = define_class(decorator, frozen=frozen, slots=slots, kw_only=kw_only, eq=eq)
        instance = cls(first=1)
        return [
            repr(instance),
            repr(cls(first=1, second="c", third=[3])),
            outcome(lambda: cls(1, "c")),
            outcome(cls),
            outcome(lambda: cls(first=1, fourth=4)),
            outcome(lambda: instance == cls(first=1)),
            outcome(lambda: instance == cls(first=2)),
            outcome(lambda: instance == 1),
            outcome(lambda: instance == cls(first=1, uncompared=0)),
            outcome(lambda: instance == cls(first=1, unhashed=0)),
            outcome(lambda: instance == cls(first=1, unshown=0)),
            outcome(lambda: (instance.counted, instance.collected)),
            outcome(lambda: hash(instance) == hash(cls(first=1))),
            outcome(lambda: setattr(instance, "first", 2)),
            outcome(lambda: delattr(instance, "second")),
            outcome(lambda: dataclasses.replace(instance, first=5)),
            outcome(lambda: dataclasses.asdict(instance)),
            outcome(lambda: copy.deepcopy(instance)),
            outcome(lambda: cls.__match_args__),
            outcome(lambda: list(inspect.signature(cls).parameters)),
            outcome(lambda: hasattr(instance, "__dict__")),
        ]

    assert outcomes(fast.dataclass) == outcomes(dataclasses.dataclass)


@DECORATORS
def test_explicitly_defined_methods_are_kept(decorator: Any) -> None:
    @decorator(frozen=True)
    class Word:
        text: str

        def __post_init__(self) -> None:
            object.__setattr__(self, "text", self.text.lower())

        def __repr__(self) -> str:
            return f"<{self.text}>"

        def __eq__(self, other: object) -> bool:
            return isinstance(other, Word) and self.text[0] == other.text[0]

        def __hash__(self) -> int:
            return 7

    assert repr(Word("A")) == "<a>"
    assert Word("Ab") == Word("ac")
    assert hash(Word("A")) == 7


@DECORATORS
def test_subclass_fields_follow_inherited_fields(decorator: Any) -> None:
    @decorator(slots=True)
    class Base:
        a: int
        b: int = 2

    @decorator(slots=True)
    class More(Base):
        c: int = 3
        later: int = dataclasses.field(init=False)

    derived = More(1, c=4)
    assert (derived.a, derived.b, derived.c) == (1, 2, 4)
    assert not hasattr(derived, "later")
    assert derived != Base(1, 2)


def test_frozen_instance_can_be_pickled() -> None:
    point = Point(1, names=["a"])
    assert pickle.loads(pickle.dumps(point)) == point


def test_repr_handles_recursion() -> None:
    names: list[Any] = []
    names.append(Point(1, names=names))
    assert repr(names[0]) == "Point(x=1, y=2, names=[...])"
