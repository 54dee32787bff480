"""Turns the coroutines of `Namespace` into the methods of `Pyb` and `AsyncPyb`."""

from collections.abc import Awaitable, Callable, Coroutine
from functools import wraps
from typing import Any, Concatenate, Protocol

from .namespace import Namespace

type Method[**P, R] = Callable[Concatenate[Namespace[Any], P], Coroutine[Any, Any, R]]


class _Pyb(Protocol):
    _operations: Namespace[Any]


def blocking_method[**P, R](method: Method[P, R]) -> Callable[Concatenate[_Pyb, P], R]:
    """Turn a coroutine of `Namespace` into a method of `Pyb`."""

    @wraps(method)
    def call(self: _Pyb, /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        namespace = self._operations
        result: R = namespace.cluster.run(method(namespace, *args, **kwargs))
        return result

    return call


def async_method[**P, R](method: Method[P, R]) -> Callable[Concatenate[_Pyb, P], Awaitable[R]]:
    """Turn a coroutine of `Namespace` into a method of `AsyncPyb`."""

    @wraps(method)
    async def call(self: _Pyb, /, *args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        namespace = self._operations
        result: R = await namespace.cluster.arun(method(namespace, *args, **kwargs))
        return result

    return call
