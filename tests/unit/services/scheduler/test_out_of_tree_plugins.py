"""The wrapper for out-of-tree plugins: results and error reporting."""

from collections.abc import Mapping
from typing import Any

import pytest

from pybernetes.scheduling import Change, NodeInfo, PodInfo, Rejection
from pybernetes.services.scheduler.core.framework import PluginError
from pybernetes.services.scheduler.core.plugins.out_of_tree import OutOfTreePlugin
from tests.support.builders import pod

WEB, HERE = PodInfo.of(pod()), NodeInfo("a")


class Judge:
    """A filter that returns a fixed result, or raises it if it is an exception."""

    wakes_on = frozenset({Change.NODE_LABELS})

    def __init__(self, answer: Any) -> None:
        self.answer = answer

    def filter(self, pod: PodInfo, node: NodeInfo) -> Any:
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer


class Scale:
    """A score plugin with its own `normalise`."""

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        return len(node.name)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return {name: score * 50 for name, score in scores.items()}


def test_a_refusal_carries_the_name_that_the_profile_knows() -> None:
    plugin: Any = OutOfTreePlugin("Mine", Judge(Rejection("Other", ("node(s) are mine",), True)))
    assert plugin.filter(WEB, HERE) == Rejection("Mine", ("node(s) are mine",), True)
    assert plugin.wakes_on == {Change.NODE_LABELS}
    assert not hasattr(plugin, "score")


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        (KeyError("zone"), "running \"Mine\" filter plugin: KeyError: 'zone'"),
        ("no", "running \"Mine\" filter plugin: TypeError: returned 'no', not a Rejection"),
    ],
)
def test_what_goes_wrong_names_the_plugin(answer: Any, told: str) -> None:
    plugin: Any = OutOfTreePlugin("Mine", Judge(answer))
    with pytest.raises(PluginError) as failed:
        plugin.filter(WEB, HERE)
    assert str(failed.value).startswith(told)


def test_scores_must_end_up_on_the_common_scale() -> None:
    plugin: Any = OutOfTreePlugin("Mine", Scale())
    assert plugin.wakes_on == {*Change}
    assert plugin.normalise({"a": plugin.score(WEB, HERE), "b": 2}) == {"a": 50, "b": 100}
    with pytest.raises(PluginError, match="score 150 of c is not in the range"):
        plugin.normalise({"c": 3})


def test_a_plugin_that_could_do_nothing_is_refused() -> None:
    with pytest.raises(ValueError, match="has none of the methods prefilter, filter"):
        OutOfTreePlugin("Mine", object())
