"""Caches that are bounded in bytes, for keys that clients choose.

A limit on the number of entries does not bound memory, because one key can be as large as a
request. These caches weigh an entry when it is added, and are emptied when they are full. They keep
no order of use, so a hit runs no Python code.
"""

import sys
from collections.abc import Callable, Iterable
from functools import cache, wraps
from operator import attrgetter, itemgetter
from typing import Any, Final, cast

MEMOIZED_BYTES_MAX: Final = 8 << 20
"""The limit for all memoized functions of a process together."""

CACHE_BYTES_MAX: Final = 4 << 20
"""The default limit of one BoundedCache."""

_SLOT_BYTES: Final = 100
"""An entry's share of its hash table."""
_TEXT_BYTES: Final = 56
"""The header of a string."""


def size_of(*values: object) -> int:
    """Estimate the bytes of values, with the contents of collections, dataclasses and structs.

    A value that is referenced twice counts twice. Counting stops once the size is too large for
    any cache, so a reference cycle cannot make it loop forever.
    """
    size = 0
    parts: list[Any] = list(values)
    # The list grows while it is iterated, so nested values are visited without recursion.
    for part in parts:
        value_type: type = type(part)
        if value_type is str:  # several times faster than getsizeof
            size += _TEXT_BYTES + (len(part) if part.isascii() else 4 * len(part))
            continue
        size += sys.getsizeof(part)
        if size > 2 * MEMOIZED_BYTES_MAX:
            break
        if (contents := _contents_of(value_type)) is not None:
            parts += filter(None, contents(part))  # skips None, 0 and empty values
    return size


@cache
def _contents_of(value_type: type) -> Callable[[Any], Iterable[Any]] | None:
    """Return a function that lists the values inside an instance; None for a scalar type."""
    if issubclass(value_type, tuple | list | set | frozenset):
        return iter
    if issubclass(value_type, dict):
        return lambda mapping: (*mapping, *mapping.values())
    names = [
        *getattr(value_type, "__dataclass_fields__", ()),
        *getattr(value_type, "__struct_fields__", ()),
    ]
    if len(names) == 1:  # `attrgetter` would return the bare value, not a tuple
        return lambda record: (getattr(record, names[0]),)
    return attrgetter(*names) if names else None


class BoundedCache[K, V](dict[K, V]):
    """A dict that is emptied when it is full. Add entries only with `put`."""

    __slots__ = ("_bytes", "_bytes_max")

    def __init__(self, bytes_max: int = CACHE_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._bytes = 0

    def put(self, key: K, value: V, size: int | None = None) -> V:
        """Cache a value and return it. Pass the entry's `size` if `size_of` would misjudge it."""
        size = _SLOT_BYTES + (size_of(key, value) if size is None else size)
        if size > self._bytes_max:
            self.pop(key, None)
            return value
        if self._bytes + size > self._bytes_max:
            self.clear()
        self._bytes += size
        self[key] = value
        return value

    def clear(self) -> None:
        super().clear()
        self._bytes = 0


class _Budget:
    """Keeps the caches of all memoized functions together under MEMOIZED_BYTES_MAX."""

    def __init__(self) -> None:
        self.bytes_by_cache: dict[Callable[[], None], int] = {}
        """The bytes in each function's cache, keyed by the callback that empties that cache."""
        self.total = 0

    def charge(self, clear: Callable[[], None], size: int) -> None:
        """Make room for an entry by emptying the largest caches, and count it."""
        if self.total + size > MEMOIZED_BYTES_MAX:
            self.shrink_to(MEMOIZED_BYTES_MAX // 2 - size)
        self.bytes_by_cache[clear] += size
        self.total += size

    def shrink_to(self, bytes_max: int) -> None:
        """Empty the largest caches until the rest hold at most `bytes_max` bytes."""
        largest_first = sorted(self.bytes_by_cache.copy().items(), key=itemgetter(1), reverse=True)
        self.total = sum(size for _, size in largest_first)  # threads may have lost an update
        for clear, size in largest_first:
            if self.total <= bytes_max:
                break
            clear()
            self.bytes_by_cache[clear] = 0
            self.total -= size


_budget: Final = _Budget()


def memoized[F: Callable[..., Any]](
    function: F, hidden_bytes: Callable[..., int] | None = None
) -> F:
    """Cache the results of a pure module-level function. Exceptions are not cached.

    `hidden_bytes` is called with the function's arguments. It estimates the memory of the result
    that `size_of` cannot see, such as a compiled program. An entry larger than MEMOIZED_BYTES_MAX
    stays only until the next entry is added to any memoized function.
    """

    @wraps(function)
    def compute_and_charge(*args: Any, **kwargs: Any) -> Any:
        result = function(*args, **kwargs)
        size = _SLOT_BYTES + size_of(args, result, *kwargs.values())
        if hidden_bytes:
            size += hidden_bytes(*args, **kwargs)
        _budget.charge(clear, size)
        return result

    cached = cache(compute_and_charge)
    clear = cached.cache_clear
    _budget.bytes_by_cache[clear] = 0
    return cast(F, cached)


def forget_memoized() -> None:
    """Empty the caches of all memoized functions."""
    _budget.shrink_to(0)
