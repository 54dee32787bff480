"""The catalogue's notation, and how its outcomes are judged."""

import pytest

from tests.support.catalogue import manifests
from tests.support.catalogue.compare import ENTRIES
from tests.support.catalogue.entry import Entry
from tests.support.catalogue.verdicts import ROOT, TRACED, Outcome, Result, Verdict

ENTRY = Entry("deaf", "", lambda _: None, symptom="refused", limit="CPU limits")
PASSES = Outcome()
REFUSED = Outcome(failure="3 requests failed: refused")
ALARMED = Outcome(events=("ConnectionsFailed: 3 connections have failed",))


def test_a_marked_line_is_in_one_variant():
    text = "kind: Pod\nport: 80  # bug\nport: 8080  # fix\nprobe: true  # fix"
    assert manifests.parse(text, is_fixed=False) == [{"kind": "Pod", "port": 80}]
    assert manifests.parse(text, is_fixed=True) == [{"kind": "Pod", "port": 8080, "probe": True}]


def test_entries_have_distinct_names_that_fit_a_namespace():
    names = [entry.name for entry in ENTRIES]
    assert len(set(names)) == len(names) >= 25
    assert [name for name in names if len(f"{name}-twin") > 63] == []


@pytest.mark.parametrize(
    ("buggy", "twin", "verdict"),
    [
        (REFUSED, PASSES, Verdict.FOUND),
        (PASSES, PASSES, Verdict.HIDDEN),
        (Outcome(failure="reset"), PASSES, Verdict.OTHER_SYMPTOM),
        (REFUSED, REFUSED, Verdict.TWIN_FAILS),
        (REFUSED, ALARMED, Verdict.FALSE_ALARM),
        (Outcome(error="stuck"), PASSES, Verdict.ERROR),
    ],
)
def test_a_cluster_must_find_the_bug_and_pass_the_twin(buggy, twin, verdict):
    result = Result(ENTRY, ROOT, buggy, twin)
    assert result.verdict == verdict
    assert result.is_accepted == (verdict == Verdict.FOUND)


def test_only_a_cluster_with_gaps_may_refuse_and_it_must_not_hide_the_bug():
    gap = Outcome(refusal="fsGroup needs what node node-1 lacks")
    assert Result(ENTRY, TRACED, gap, gap).is_accepted
    assert Result(ENTRY, TRACED, gap, PASSES).is_accepted
    assert Result(ENTRY, TRACED, REFUSED, gap).is_accepted
    assert Result(ENTRY, TRACED, PASSES, gap).verdict == Verdict.HIDDEN
    assert not Result(ENTRY, ROOT, gap, gap).is_accepted


def test_a_limit_excuses_a_verdict_only_if_up_has_named_it():
    def verdict_after(notes):
        return Result(ENTRY, ROOT, PASSES, PASSES, notes).verdict

    assert verdict_after("Not strict: CPU limits are not enforced") == Verdict.LIMITED
    assert verdict_after("Not strict: pods see loopback ClusterIPs") == Verdict.HIDDEN
