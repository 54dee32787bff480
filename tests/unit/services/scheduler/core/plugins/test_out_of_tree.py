"""The wrapper for out-of-tree plugins: results and error reporting."""

from collections.abc import Mapping
from typing import Any

import pytest

from pybernetes.scheduling import Change, NodeInfo, PodInfo, Rejection
from pybernetes.services.scheduler.core.framework import PluginError
from pybernetes.services.scheduler.core.plugins.out_of_tree import OutOfTreePlugin
from tests.support.builders import pod

WEB = PodInfo.of(pod())
NODE = NodeInfo("a")


class StubFilter:
    """A filter that returns a fixed result, or raises it if it is an exception."""

    wakes_on = frozenset({Change.NODE_LABELS})

    def __init__(self, result: Any) -> None:
        self.result = result

    def filter(self, pod: PodInfo, node: NodeInfo) -> Any:
        if isinstance(self.result, Exception):
            raise self.result
        return self.result


class StubScore:
    """A score plugin with its own `normalise`."""

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        return len(node.name)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return {name: score * 50 for name, score in scores.items()}


def test_rejection_carries_the_registered_plugin_name() -> None:
    plugin: Any = OutOfTreePlugin(
        "Mine", StubFilter(Rejection("Other", ("node(s) are mine",), True))
    )
    assert plugin.filter(WEB, NODE) == Rejection("Mine", ("node(s) are mine",), True)
    assert plugin.wakes_on == {Change.NODE_LABELS}
    assert not hasattr(plugin, "score")


@pytest.mark.parametrize(
    ("result", "message"),
    [
        (KeyError("zone"), "running \"Mine\" filter plugin: KeyError: 'zone'"),
        ("no", "running \"Mine\" filter plugin: TypeError: returned 'no', not a Rejection"),
    ],
)
def test_plugin_error_names_the_plugin(result: Any, message: str) -> None:
    plugin: Any = OutOfTreePlugin("Mine", StubFilter(result))
    with pytest.raises(PluginError) as failed:
        plugin.filter(WEB, NODE)
    assert str(failed.value).startswith(message)


def test_normalised_scores_must_be_between_0_and_100() -> None:
    plugin: Any = OutOfTreePlugin("Mine", StubScore())
    assert plugin.wakes_on == {*Change}
    assert plugin.normalise({"a": plugin.score(WEB, NODE), "b": 2}) == {"a": 50, "b": 100}
    with pytest.raises(PluginError, match="score 150 of c is not in the range"):
        plugin.normalise({"c": 3})


def test_plugin_without_any_extension_point_is_rejected() -> None:
    with pytest.raises(ValueError, match="has none of the methods prefilter, filter"):
        OutOfTreePlugin("Mine", object())
