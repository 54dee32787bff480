"""Wraps out-of-tree plugins, so that any exception becomes an error that names the plugin.

A pod on which such a plugin fails gets that error and is retried; other pods are unaffected.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from ..framework import SCORE_MAX, Change, NodeInfo, PluginError, PodInfo, Rejection

ERROR_FORMATS: Final = {
    "prefilter": 'running PreFilter plugin "{}": {}',
    "filter": 'running "{}" filter plugin: {}',
    "prescore": 'running PreScore plugin "{}": {}',
    "score": 'running Score plugins: plugin "{}" failed with: {}',
}
"""The supported methods, each with its error message format. Source: framework/runtime."""


class OutOfTreePlugin:
    """Wraps a user's plugin, and exposes only the methods that the plugin has."""

    def __init__(self, name: str, plugin: Any) -> None:
        """Raises ValueError if the plugin has none of the supported methods."""
        self.name = name
        self.wakes_on = frozenset(getattr(plugin, "wakes_on", Change))
        """The cluster changes that requeue a rejected pod; by default, all of the enum `Change`."""
        self._normalise: Callable[..., Mapping[str, int]] | None
        self._normalise = getattr(plugin, "normalise", None)
        implemented = [
            method for method in ERROR_FORMATS if callable(getattr(plugin, method, None))
        ]
        if not implemented:
            raise ValueError(f"has none of the methods {', '.join(ERROR_FORMATS)}")
        for method in implemented:
            call = getattr(plugin, method)
            if method in ("prefilter", "filter"):
                call = _checked_filter(name, call)
            elif method == "score":
                call = _checked_score(call)
            setattr(self, method, self._guard(ERROR_FORMATS[method], call))

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Normalise the scores. Raises PluginError if any is then outside 0 to 100."""
        if self._normalise is not None:
            scores = self._guard(ERROR_FORMATS["score"], self._normalise)(scores)
        for node, score in scores.items():
            if not 0 <= score <= SCORE_MAX:
                detail = f"score {score} of {node} is not in the range of [0, {SCORE_MAX}]"
                raise PluginError(
                    ERROR_FORMATS["score"].format(self.name, f"{detail} after normalizing")
                )
        return scores

    def _guard(self, error_format: str, call: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a method so that any exception becomes a PluginError."""

        def guarded(*args: Any) -> Any:
            try:
                return call(*args)
            except Exception as error:
                text = error_format.format(self.name, f"{type(error).__name__}: {error}")
                raise PluginError(text) from error

        return guarded


def _checked_filter(name: str, call: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a filter so that its rejections are validated and carry the registered plugin name."""

    def checked(pod: PodInfo, *node: NodeInfo) -> Rejection | None:  # a PreFilter gets no node
        rejection = call(pod, *node)
        if rejection is None:
            return None
        if not isinstance(rejection, Rejection) or isinstance(rejection.reasons, str):
            raise TypeError(f"returned {rejection!r}, not a Rejection with a tuple of reasons")
        return Rejection(name, tuple(rejection.reasons), rejection.is_final)

    return checked


def _checked_score(call: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a score method so that it must return an int."""

    def score(pod: PodInfo, node: NodeInfo) -> int:
        result = call(pod, node)
        if not isinstance(result, int):
            raise TypeError(f"returned {result!r}, not an int")
        return result

    return score
