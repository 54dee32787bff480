"""Whatever the runs show, and whenever the time limit ends them, the report hides nothing."""

import random
import re
from dataclasses import replace

import pytest

from pybernetes.testbed.core import findings
from pybernetes.testbed.core.faults import Fault
from pybernetes.testbed.core.ledger import Ledger
from pybernetes.testbed.core.plans import Activity, Attempt, Plan
from pybernetes.testbed.core.reference import Difference
from pybernetes.testbed.core.report import Outcome, Report, Step
from pybernetes.testbed.core.reproduction import Start
from pybernetes.testbed.core.states import Key

SEEDS = range(18)
EVENTS = 90
A, B = (Key("secrets", "Secret", "ns", name) for name in "ab")
DIFFERENCES = (
    Difference("missing", A, (), ("1",), ("0",)),
    Difference("missing", B, (), ("1",), ("0",)),
    Difference("field", A, ("phase",), ('"Ready"',), ('"New"',)),
    Difference("field", A, ("phase",), ('"Ready"',), ('"Lost"',)),
    Difference("crash", message="the operator exited with code 1"),
    Difference("crash", message="the operator exited with code 2"),
)
PLANS = [Plan("fail", 1, 1, Fault("fail", "create", "pods", f"p{n}", "ns")) for n in range(24)]
"""They are so similar that only their differences tell their causes apart."""
STEPS = (Activity(Step("create"), (), ()),) * 2


class Exploration:
    """Random events, with a model of what has been seen."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.damages = [(), *(rng.sample(DIFFERENCES, rng.randint(1, 2)) for _ in range(seed % 6))]
        self.explained = set()
        self.confirmed = set()
        self.finished = {}
        self.seen = {}
        """By plan, the differences of its last run that counts."""
        self.ledger = Ledger(PLANS, lambda attempt: self.unexplained(attempt.differences))

    def unexplained(self, differences):
        return [each for each in differences if each not in self.explained]

    def step(self):
        rng = self.rng
        ledger = self.ledger
        plan = rng.choice(PLANS)
        dice = rng.random()
        damage = tuple(rng.choice(self.damages))
        run = Attempt(plan, STEPS, (), 0, damage)
        if dice < 0.02:
            self.explained.add(rng.choice(DIFFERENCES))
            ledger.judge_again()
        elif plan in self.finished or plan in self.confirmed:
            pass
        elif dice < 0.15:
            self.finished[plan] = rng.choice(["", "step 1: the disk is full"])
            ledger.finish(plan, self.finished[plan])
        elif dice < 0.25 and self.seen.get(plan) != ():
            ledger.record(replace(run, has_fired=False))
        elif dice < 0.5 and (suspect := ledger.suspect(plan)):
            ledger.record_repetition(run)
            if suspect.symptoms & {each.symptom for each in self.unexplained(damage)}:
                self.seen[plan] = damage
                self.confirmed.add(plan)
        else:
            ledger.record(run)
            self.seen[plan] = damage

    def reports(self):
        for _ in range(EVENTS):
            self.step()
            found = (
                findings.for_attempts(each, Start((), "", "ns")) for each in self.ledger.groups()
            )
            yield Report(tuple(found), self.ledger.results(), 1.0)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", SEEDS)
def test_every_plan_that_differed_is_listed_and_counted_in_the_last_line(seed):
    exploration = Exploration(seed)
    for report in exploration.reports():
        text = report.text
        grouped = {plan for each in report.findings for plan in each.plans}
        differed = {plan for plan, damage in exploration.seen.items() if damage}
        assert [plan for plan in differed if str(plan) not in text] == []
        others = {plan for plan in differed if str(plan) not in grouped}
        errors = {plan for plan in others if exploration.finished.get(plan)}
        suspects = errors | (others - exploration.finished.keys())
        last = text.splitlines()[-1]
        counts = {name: int(n) for n, name in re.findall(r"(\d+) (not \w+|\w+)", last)}
        assert sum(counts.get(each.value, 0) for each in Outcome) == len(PLANS)
        assert counts.get("failed", 0) == len(differed - others)
        assert counts.get("unconfirmed", 0) == len(others - errors)
        assert counts.get("suspect", counts.get("suspects", 0)) == len(suspects)
        assert last.startswith("Incomplete") or not suspects


@pytest.mark.sampled
@pytest.mark.parametrize("seed", SEEDS)
def test_plans_are_grouped_exactly_if_all_their_differences_agree_and_one_is_confirmed(seed):
    exploration = Exploration(seed)
    for report in exploration.reports():
        damage = {p: set(exploration.unexplained(each)) for p, each in exploration.seen.items()}
        assert sorted(sorted(each.plans) for each in report.findings) == sorted(
            sorted(str(plan) for plan in damage if damage[plan] == confirmed)
            for confirmed in {frozenset(damage[each]) for each in exploration.confirmed}
            if confirmed
        )
        assert {each.plans[0] for each in report.findings} <= {*map(str, exploration.confirmed)}
