"""The histories of the comparison with kube-proxy, and what its verdicts tolerate."""

from typing import get_args

import pytest

from tests.support.paths import ROOT
from tests.support.traffic_differential import known
from tests.support.traffic_differential.histories import THEMES, generate
from tests.support.traffic_differential.judge import disagreement, p_value
from tests.support.traffic_differential.outcomes import Observation, Record, once
from tests.support.traffic_differential.player import SAMPLE_REQUESTS
from tests.support.traffic_differential.steps import (
    NODE,
    Ask,
    Behave,
    Behavior,
    DeleteService,
    Endpoint,
    Front,
    History,
    Protocol,
    Remove,
    Sample,
    Service,
    SetEndpoints,
    SetReady,
    Step,
    TcpCall,
    Terminate,
)
from tests.support.traffic_differential.verdicts import verdict_on

SEEDS = range(200)


@pytest.fixture(scope="module")
def histories():
    return [generate(seed) for seed in SEEDS]


def test_a_seed_always_gives_the_same_history_and_the_next_of_its_theme_another():
    assert generate(7) == generate(7)
    assert generate(7) != generate(7 + len(THEMES))


def test_200_seeds_have_every_step_front_and_behavior(histories):
    steps = [step for history in histories for step in history.steps]
    assert {type(step) for step in steps} == set(get_args(Step))
    assert {step.front for step in steps if isinstance(step, Sample)} == set(Front)
    assert {step.behavior for step in steps if isinstance(step, Behave)} == set(Behavior)


def test_a_history_starts_with_its_service_and_keeps_to_its_protocol(histories):
    for history in histories:
        assert isinstance(history.steps[0], Service)
        foreign = Ask if history.protocol is Protocol.TCP else TcpCall
        assert not any(isinstance(step, foreign) for step in history.steps)


def test_a_step_names_only_pods_that_exist(histories):
    for history in histories:
        existing = {NODE, *history.backends, *history.clients}
        for step in history.steps:
            assert {getattr(step, "pod", NODE), getattr(step, "client", NODE)} <= existing
            if isinstance(step, Remove):
                existing.remove(step.pod)


def test_the_p_value_is_that_of_fishers_tea_tasting():
    assert p_value(4, 4, 0, 4) == pytest.approx(2 / 70)
    assert p_value(3, 4, 1, 4) == pytest.approx(34 / 70)


def refusals(count):
    return Observation({"refused": count, "answered by a": SAMPLE_REQUESTS - count})


@pytest.mark.parametrize(
    ("ours", "reference", "expected"),
    [
        (refusals(240), refusals(166), ""),
        (refusals(240), refusals(163), "rates"),
        (refusals(57), refusals(120), "rates"),
        (Observation({"answered by a": 60}), refusals(1), "outcomes"),
        (once("reset"), once("refused"), "outcomes"),
        (Observation({"timed out": 1}, 13.9), Observation({"timed out": 1}, 9.0), ""),
        (Observation({"timed out": 1}, 14.1), Observation({"timed out": 1}, 9.0), "times"),
        (Observation({"timed out": 1}, 3.9), Observation({"timed out": 1}, 9.0), "times"),
    ],
)
def test_observations_agree_within_the_tolerances(ours, reference, expected):
    assert disagreement(ours, reference) == expected


def verdict_on_last(*steps, ours, reference, protocol=Protocol.TCP, backends=("a",)):
    """Return the verdict on a history in which only the last step observes something."""
    history = History("test", protocol, backends, ("client",), steps)
    earlier = (Observation(),) * (len(steps) - 1)
    own = Record((*earlier, once(ours)))
    theirs = Record((*earlier, once(reference)))
    return verdict_on(history, own, theirs)


def test_a_history_that_differs_is_printed_with_both_outcomes():
    steps = (Service(type="NodePort"), Sample("client", Front.NODE_PORT))
    verdict = verdict_on_last(*steps, ours="reset", reference="refused")
    assert verdict.differs
    assert verdict.text.splitlines() == [
        "DIFFERS, with TCP and the backends a",
        "    Service(type=NodePort)",
        "    Sample(client, the NodePort): refused",
        "  other outcomes, ours: reset",
    ]


def test_a_history_that_neither_side_could_finish_differs():
    stuck = Record((), error="no connection is open")
    assert verdict_on(generate(0), stuck, stuck).differs


def test_a_refusal_instead_of_silence_is_listed_only_for_an_unknown_address():
    sample = Sample("client", Front.CLUSTER_IP)
    outcomes = {"ours": "refused", "reference": "connect hangs"}
    deleted = verdict_on_last(Service(), DeleteService(), sample, **outcomes)
    assert (deleted.differs, deleted.text) == (False, 'equal, apart from "Unknown addresses"')
    assert verdict_on_last(Service(), sample, **outcomes).differs


def test_a_flow_that_only_kubernetes_keeps_is_listed_only_without_any_endpoint():
    unready = (Service(), SetReady("a", False), Ask())
    outcomes = {"ours": "refused", "reference": "answered by a", "protocol": Protocol.UDP}
    assert not verdict_on_last(*unready, **outcomes).differs
    assert verdict_on_last(*unready, backends=("a", "b"), **outcomes).differs
    assert verdict_on_last(Service(), Terminate("a"), Ask(), **outcomes).differs


def test_a_local_node_port_is_listed_only_if_ours_uses_a_local_endpoint():
    steps = (
        Service(type="NodePort", has_selector=False, external_policy="Local"),
        SetEndpoints((Endpoint("a", is_terminating=True), Endpoint("b", is_local=False))),
        Sample(NODE, Front.NODE_PORT),
    )
    reference = {"reference": "answered by b", "backends": ("a", "b")}
    assert not verdict_on_last(*steps, ours="answered by a", **reference).differs
    assert verdict_on_last(*steps, ours="refused", **reference).differs


def test_each_known_difference_has_a_row_in_the_manual():
    manual = (ROOT / "docs/differences.md").read_text()
    assert [row for row in known.ROWS if f"| {row} |" not in manual] == []
