import random
from dataclasses import replace

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.testbed.core.history import Change
from pybernetes.testbed.core.plans import Activity, plans_of, select_by_name, shard_of
from pybernetes.testbed.core.report import Step
from pybernetes.testbed.core.requests import Request
from pybernetes.testbed.core.states import Key

STABLE = frozenset(("ns", "a", "b", "w"))
WATCH = Request("watch", resource="widgets")
STREAM = replace(WATCH, allows_stale=True)
LIVE: Json = {"metadata": {}}
DYING: Json = {"metadata": {"deletionTimestamp": "2026-01-02T03:04:05Z"}}


def change(old: Json | None, new: Json | None) -> Change:
    return Change(0, 1, Key("widgets", "Widget", "ns", "w"), old, new)


def write(verb: str, name: str, *, resource: str = "secrets", changed: bool = True) -> Request:
    return Request(verb, "", resource, "", "ns", name, is_write=True, changed=changed)


def run(*steps: list[Request]) -> list[Activity]:
    return [Activity(Step(""), tuple(each), (change(LIVE, LIVE),)) for each in steps]


def names(*runs: list[Activity], kinds: tuple[str, ...]) -> list[str]:
    return [str(each) for each in plans_of(runs, STABLE) if each.kind in kinds]


def test_only_writes_with_an_effect_in_every_run_get_plans_whatever_their_order() -> None:
    a = write("create", "a")
    b = write("patch", "b")
    event = write("create", "a", resource="events")
    no_op = write("patch", "b", changed=False)
    one = run([], [a, no_op, b, event, write("delete", "a")])
    other = run([], [no_op, b, a, event])
    assert names(one, other, kinds=("kill",)) == [
        "kill after create secrets ns/a in step 1",
        "kill after patch secrets ns/b in step 1",
    ]
    (plan,) = select_by_name(plans_of((one, other), STABLE), ["kill after patch *"])
    assert "occurrence=2" in str(plan.fault)


def test_generated_names_become_patterns_and_repetitions_come_last() -> None:
    runs = [run([write("create", f"w-{x}"), write("create", f"w-{y}")]) for x, y in ("pq", "rs")]
    assert names(*runs, kinds=("kill", "fail")) == [
        "kill after create secrets ns/w-* in startup",
        "create secrets ns/w-* fails with 500 in startup",
        "kill after create secrets ns/w-* (#2) in startup",
        "create secrets ns/w-* (#2) fails with 500 in startup",
    ]


def test_a_downtime_covers_each_step_and_consecutive_ones() -> None:
    assert names(run([WATCH], [], []), kinds=("downtime",)) == [
        "downtime during step 1",
        "downtime during steps 1 to 2",
        "downtime during step 2",
    ]


def test_a_stale_view_needs_a_list_that_allows_one() -> None:
    kinds = ("stale-view", "late-watch")
    late = "late watch of widgets in step 1"
    assert names(run([WATCH], []), kinds=kinds) == [late]
    cached = Request("list", resource="widgets", allows_stale=True)
    assert names(run([cached, WATCH], []), kinds=kinds) == [
        "restart on a view of widgets that lacks step 1",
        late,
    ]


def test_only_a_write_with_a_resource_version_conflicts_and_only_an_uncached_read_fails() -> None:
    guarded = replace(write("patch", "b"), is_conditional=True)
    read = Request("get", "", "secrets", "", "ns", "a")
    requests = [STREAM, Request("get", name="/version"), write("patch", "a"), guarded, *[read] * 9]
    assert names(run(requests), kinds=("conflict", "failed-read")) == [
        "patch secrets ns/b fails with 409 in startup",
        "get secrets ns/a fails with 500 in startup",
        "get secrets ns/a (#2) fails with 500 in startup",
    ]


def recreation() -> list[Activity]:
    created = [write("create", "a"), write("create", "b")]
    return [
        Activity(Step(""), (STREAM,), ()),
        Activity(Step(""), tuple(created), (change(None, LIVE),)),
        Activity(Step(""), (write("delete", "a"),), (change(LIVE, DYING), change(DYING, None))),
        Activity(Step(""), tuple(created), (change(None, LIVE),)),
    ]


def test_no_downtime_hides_the_whole_life_of_an_object() -> None:
    assert sorted(names(recreation(), kinds=("downtime",))) == [
        *(f"downtime during step {step}" for step in (1, 2, 3)),
        "downtime during steps 2 to 3",
    ]


def test_plans_around_deletions_and_the_custom_resource_come_first() -> None:
    found = [str(each) for each in plans_of([recreation()], STABLE, {"widgets"})]
    assert found[0] == "kill after delete secrets ns/a in step 2"
    assert "restart after step 3 on a view of widgets from the deletion in step 2" in found
    assert found == sorted(found, key=lambda each: "create secrets" in each)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(10))
def test_a_plan_keeps_its_name_and_shard_whatever_the_order_and_the_conflicts(seed: int) -> None:
    rng = random.Random(seed)
    writes = [write(rng.choice(("patch", "delete")), rng.choice("abw")) for _ in range(12)]
    noisy = writes + [replace(each, changed=False) for each in rng.sample(writes, 5)]
    rng.shuffle(noisy)
    one, other = (plans_of([run([], each)], STABLE) for each in (writes, noisy))
    shards = [{str(each): shard_of(each, 3, "default") for each in plans} for plans in (one, other)]
    assert shards[0] == shards[1]
    assert set(shards[0].values()) == {1, 2, 3}
    assert all(select_by_name(other, [str(each)]) == [each] for each in other)


def test_a_name_that_matches_no_plan_is_refused_with_similar_ones() -> None:
    plans = plans_of([recreation()], STABLE)
    assert len(select_by_name(plans, ["kill * in step 1", "undisturbed runs"])) == 2
    with pytest.raises(ValueError, match="most similar are:\n  downtime during step 3"):
        select_by_name(plans, ["downtime in step 3"])
