"""The fast `dataclass` decorator behaves like the standard library's."""

import copy
import dataclasses
import inspect
import pickle
from typing import Any, ClassVar

import pytest

from pybernetes.machinery import dataclass as ours

MAKERS = pytest.mark.parametrize("make", [ours.dataclass, dataclasses.dataclass])


@ours.dataclass(frozen=True, slots=True)
class Point:
    """Defined at module level so that pickle can import it."""

    x: int
    y: int = 2
    names: list[str] = dataclasses.field(default_factory=list)


def written(make: Any, **options: bool) -> Any:
    @make(**options)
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


def said(act: Any) -> str:
    """Return the repr of a call's result, or a description of its error."""
    try:
        return repr(act())
    except (TypeError, AttributeError) as error:
        return type(error).__name__ + (str(error) if isinstance(error, TypeError) else "")


@pytest.mark.parametrize("frozen", [True, False])
@pytest.mark.parametrize("slots", [True, False])
@pytest.mark.parametrize("kw_only", [True, False])
@pytest.mark.parametrize("eq", [True, False])
def test_all_that_can_be_asked_of_one_is_answered_alike(
    frozen: bool, slots: bool, kw_only: bool, eq: bool
) -> None:
    def answers(make: Any) -> list[str]:
        cls = written(make, frozen=frozen, slots=slots, kw_only=kw_only, eq=eq)
        one = cls(first=1)
        return [
            repr(one),
            repr(cls(first=1, second="c", third=[3])),
            said(lambda: cls(1, "c")),
            said(cls),
            said(lambda: cls(first=1, fourth=4)),
            said(lambda: one == cls(first=1)),
            said(lambda: one == cls(first=2)),
            said(lambda: one == 1),
            said(lambda: one == cls(first=1, uncompared=0)),
            said(lambda: one == cls(first=1, unhashed=0)),
            said(lambda: one == cls(first=1, unshown=0)),
            said(lambda: (one.counted, one.collected)),
            said(lambda: hash(one) == hash(cls(first=1))),
            said(lambda: setattr(one, "first", 2)),
            said(lambda: delattr(one, "second")),
            said(lambda: dataclasses.replace(one, first=5)),
            said(lambda: dataclasses.asdict(one)),
            said(lambda: copy.deepcopy(one)),
            said(lambda: cls.__match_args__),
            said(lambda: list(inspect.signature(cls).parameters)),
            said(lambda: hasattr(one, "__dict__")),
        ]

    assert answers(ours.dataclass) == answers(dataclasses.dataclass)


@MAKERS
def test_what_a_class_defines_itself_stays(make: Any) -> None:
    @make(frozen=True)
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


@MAKERS
def test_a_subclass_adds_its_fields_behind(make: Any) -> None:
    @make(slots=True)
    class Base:
        a: int
        b: int = 2

    @make(slots=True)
    class More(Base):
        c: int = 3
        later: int = dataclasses.field(init=False)

    more = More(1, c=4)
    assert (more.a, more.b, more.c) == (1, 2, 4)
    assert not hasattr(more, "later")
    assert more != Base(1, 2)


def test_one_that_is_frozen_can_be_pickled() -> None:
    point = Point(1, names=["a"])
    assert pickle.loads(pickle.dumps(point)) == point


def test_one_that_contains_itself_can_be_shown() -> None:
    names: list[Any] = []
    names.append(Point(1, names=names))
    assert repr(names[0]) == "Point(x=1, y=2, names=[...])"
