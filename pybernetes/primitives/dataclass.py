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
    """Let the standard library collect the fields, then add the methods that the class lacks."""
    # Without a docstring, `dataclasses` derives one from the signature, which is slow.
    cls.__doc__ = cls.__doc__ or cls.__name__
    define: Any = dataclasses.dataclass(
        init=False, repr=False, eq=False, slots=slots, kw_only=kw_only
    )
    new_cls: type = define(cls)
    methods: dict[str, Any] = {"__init__": _LazyInit(new_cls, frozen), "__repr__": _repr}
    if eq:
        methods["__eq__"], hash_by_value = _make_eq_and_hash(new_cls)
        methods["__hash__"] = hash_by_value if frozen else None
    if frozen:
        methods |= {
            "__setattr__": _raise_frozen,
            "__delattr__": _raise_frozen,
            "__setstate__": _restore,
        }
    class_attributes = vars(new_cls)
    for name, method in methods.items():
        # None counts as missing: Python sets `__hash__` to None in a class that defines `__eq__`.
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
        init = self._cls.__init__ = _compile_init(self._cls, frozen=self._frozen)
        return init.__get__(instance, owner)


def _compile_init(cls: Any, *, frozen: bool) -> Callable[..., None]:
    """Generate and compile `__init__`: each field adds a parameter and an assignment.

    For `size: int = 1` and `tags: list = field(default_factory=list)`, the source is:

        def __init__(self, size=_default_size, tags=_MISSING):
            self.size = size
            self.tags = _make_tags() if tags is _MISSING else tags
    """
    namespace: dict[str, Any] = {"_set": object.__setattr__, "_MISSING": MISSING}
    positional: list[str] = ["self"]
    keyword_only: list[str] = []
    body: list[str] = []
    for field in dataclasses.fields(cls):
        name = parameter = value = field.name
        if field.default is not MISSING:
            namespace[f"_default_{name}"] = field.default
            parameter = f"{name}=_default_{name}"
            value = name if field.init else f"_default_{name}"
        elif field.default_factory is not MISSING:
            namespace[f"_make_{name}"] = field.default_factory
            parameter = f"{name}=_MISSING"
            value = f"_make_{name}()"
            if field.init:
                value += f" if {name} is _MISSING else {name}"
        elif not field.init:
            continue  # set later by the code that creates the object
        if field.init:
            (keyword_only if field.kw_only else positional).append(parameter)
        body.append(f"_set(self, {name!r}, {value})" if frozen else f"self.{name} = {value}")
    if hasattr(cls, "__post_init__"):
        body.append("self.__post_init__()")
    if keyword_only:
        keyword_only.insert(0, "*")
    parameters = ", ".join([*positional, *keyword_only])
    exec(f"def __init__({parameters}):\n " + "\n ".join(body or ["pass"]), namespace)
    init: Callable[..., None] = namespace["__init__"]
    init.__qualname__ = f"{cls.__qualname__}.__init__"
    init.__module__ = cls.__module__
    return init


def _make_eq_and_hash(cls: Any) -> tuple[Callable[[Any, object], bool], Callable[[Any], int]]:
    """Return `__eq__` and `__hash__` based on field values."""
    fields = dataclasses.fields(cls)
    compared_values = _getter([field.name for field in fields if field.compare])
    hashed_values = _getter(
        [field.name for field in fields if (field.compare if field.hash is None else field.hash)]
    )

    def __eq__(self: Any, other: object) -> bool:
        return (
            compared_values(self) == compared_values(other)
            if type(other) is type(self)
            else NotImplemented
        )

    def __hash__(self: Any) -> int:
        return hash(hashed_values(self))

    return __eq__, __hash__


def _getter(names: list[str]) -> Callable[[Any], Any]:
    return attrgetter(*names) if names else lambda _: ()


@recursive_repr()
def _repr(self: Any) -> str:
    names = (field.name for field in dataclasses.fields(self) if field.repr)
    values = (f"{name}={getattr(self, name)!r}" for name in names)
    return f"{type(self).__qualname__}({', '.join(values)})"


def _raise_frozen(self: Any, name: str, *_: object) -> NoReturn:
    raise dataclasses.FrozenInstanceError(f"cannot change {name!r} of a {type(self).__name__}")


def _restore(self: Any, state: Any) -> None:
    """`__setstate__` for pickle and copy: restore values from both slots and `__dict__`."""
    # The state is the `__dict__`; with slots, it is a pair of that (or None) and the slots' values.
    for values in state if isinstance(state, tuple) else (state,):
        for name, value in (values or {}).items():
            object.__setattr__(self, name, value)
