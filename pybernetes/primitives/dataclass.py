"""A `dataclass` decorator like the standard library's that defines classes much faster.

The programs define some 300 of them before a cluster can start, and the standard library compiles
up to six methods for each. Here only `__init__` is compiled, on first use; the others are shared.
"""

import dataclasses
from collections.abc import Callable
from operator import attrgetter
from reprlib import recursive_repr
from typing import TYPE_CHECKING, Any, NoReturn

if TYPE_CHECKING:
    from dataclasses import dataclass as dataclass
else:

    def dataclass(cls: type | None = None, /, **options: bool) -> Any:
        """Make a dataclass. Options: `frozen`, `slots`, `kw_only`, `eq`."""
        return (lambda cls: _build(cls, **options)) if cls is None else _build(cls, **options)


MISSING = dataclasses.MISSING


def _build(
    cls: type, *, frozen: bool = False, eq: bool = True, slots: bool = False, kw_only: bool = False
) -> type:
    # otherwise dataclasses derives one from the signature, which is slow
    cls.__doc__ = cls.__doc__ or cls.__name__
    define: Any = dataclasses.dataclass(
        init=False, repr=False, eq=False, slots=slots, kw_only=kw_only
    )
    new_cls: type = define(cls)
    methods: dict[str, Any] = {"__init__": _LazyInit(new_cls, frozen), "__repr__": _repr}
    if eq:
        methods["__eq__"], by_value = _by_value(new_cls)
        methods["__hash__"] = by_value if frozen else None
    if frozen:
        methods |= {
            "__setattr__": _raise_frozen,
            "__delattr__": _raise_frozen,
            "__setstate__": _restore,
        }
    class_attributes = vars(new_cls)
    for name, method in methods.items():
        # a class that defines __eq__ has __hash__ set to None
        if class_attributes.get(name) is None:
            setattr(new_cls, name, method)
    return new_cls


class _LazyInit:
    """A descriptor that replaces itself with the generated `__init__`."""

    __slots__ = ("_cls", "_frozen")

    def __init__(self, cls: Any, frozen: bool) -> None:
        self._cls = cls
        self._frozen = frozen

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        init = self._cls.__init__ = _init(self._cls, frozen=self._frozen)
        return init.__get__(instance, owner)


def _init(cls: Any, *, frozen: bool) -> Callable[..., None]:
    """Generate and compile `__init__`."""
    namespace: dict[str, Any] = {"_set": object.__setattr__, "_MISSING": MISSING}
    positional: list[str] = ["self"]
    keyword_only: list[str] = []
    body: list[str] = []
    for each in dataclasses.fields(cls):
        name = parameter = value = each.name
        if each.default is not MISSING:
            namespace[f"_default_{name}"] = each.default
            parameter = f"{name}=_default_{name}"
            value = name if each.init else f"_default_{name}"
        elif each.default_factory is not MISSING:
            namespace[f"_make_{name}"] = each.default_factory
            parameter = f"{name}=_MISSING"
            value = f"_make_{name}()"
            if each.init:
                value += f" if {name} is _MISSING else {name}"
        elif not each.init:
            continue  # set later by the code that creates the object
        if each.init:
            (keyword_only if each.kw_only else positional).append(parameter)
        body.append(f"_set(self, {name!r}, {value})" if frozen else f"self.{name} = {value}")
    if hasattr(cls, "__post_init__"):
        body.append("self.__post_init__()")
    parameters = ", ".join([*positional, *(["*", *keyword_only] if keyword_only else [])])
    exec(f"def __init__({parameters}):\n " + "\n ".join(body or ["pass"]), namespace)
    init: Callable[..., None] = namespace["__init__"]
    init.__qualname__ = f"{cls.__qualname__}.__init__"
    init.__module__ = cls.__module__
    return init


def _by_value(cls: Any) -> tuple[Callable[[Any, object], bool], Callable[[Any], int]]:
    """Return `__eq__` and `__hash__` based on field values."""
    fields = dataclasses.fields(cls)
    values = _getter([each.name for each in fields if each.compare])
    hashed = _getter(
        [each.name for each in fields if (each.compare if each.hash is None else each.hash)]
    )

    def __eq__(self: Any, other: object) -> bool:
        return values(self) == values(other) if type(other) is type(self) else NotImplemented

    def __hash__(self: Any) -> int:
        return hash(hashed(self))

    return __eq__, __hash__


def _getter(names: list[str]) -> Callable[[Any], Any]:
    return attrgetter(*names) if names else lambda _: ()


@recursive_repr()
def _repr(self: Any) -> str:
    names = (each.name for each in dataclasses.fields(self) if each.repr)
    values = (f"{name}={getattr(self, name)!r}" for name in names)
    return f"{type(self).__qualname__}({', '.join(values)})"


def _raise_frozen(self: Any, name: str, *_: object) -> NoReturn:
    raise dataclasses.FrozenInstanceError(f"cannot change {name!r} of a {type(self).__name__}")


def _restore(self: Any, state: Any) -> None:
    """`__setstate__` for pickle and copy: restore values from both slots and `__dict__`."""
    for values in state if isinstance(state, tuple) else (state,):
        for name, value in (values or {}).items():
            object.__setattr__(self, name, value)
