from pybernetes.testbed.core.plans import Activity, plans_of
from pybernetes.testbed.core.report import Step
from pybernetes.testbed.core.requests import Request

STABLE = frozenset(("ns", "a", "b", "w"))
WATCH = Request("watch", resource="widgets")


def write(verb: str, name: str, *, resource: str = "secrets", changed: bool = True) -> Request:
    return Request(verb, "", resource, "", "ns", name, is_write=True, changed=changed)


def run(*steps: list[Request]) -> list[Activity]:
    return [Activity(Step(""), tuple(each), frozenset(["widgets"])) for each in steps]


def names(*runs: list[Activity], kinds: tuple[str, ...]) -> list[str]:
    return [str(each) for each in plans_of(runs, STABLE, kinds)]


def test_only_writes_with_an_effect_in_every_run_get_plans_whatever_their_order() -> None:
    a, b, event = write("create", "a"), write("patch", "b"), write("create", "a", resource="events")
    no_op = write("patch", "b", changed=False)
    one, other = run([], [a, no_op, b, event, write("delete", "a")]), run([], [no_op, b, a, event])
    assert names(one, other, kinds=("kill",)) == [
        "kill after create secrets ns/a in step 1",
        "kill after patch secrets ns/b (#2) in step 1",
    ]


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
