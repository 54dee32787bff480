import base64
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.testbed.core import findings
from pybernetes.testbed.core.plans import Plan
from pybernetes.testbed.core.reference import Reference
from pybernetes.testbed.core.states import Ignores, Key, State, is_derived, words_of

Objects = dict[Key, Json | None]


def widget(name: str = "a", **fields: Any) -> Objects:
    return {Key("widgets.example.com", "Widget", "ns", name): {"metadata": {"name": name}} | fields}


def state(objects: Objects, deleted: Objects | None = None) -> State:
    words = frozenset(word for key in objects for word in words_of(f"{key.namespace} {key.name}"))
    return State(objects, frozenset(deleted or ()), words)


def learn(*runs: Objects, ignore: tuple[str, ...] = (), together: int = 1) -> Reference:
    return Reference({}, [[state(each)] for each in runs], Ignores(ignore), together)


def differences(reference: Reference, objects: Objects) -> list[str]:
    return [str(each) for each in reference.differences(state(objects), 0, -1)]


def races(reference: Reference) -> list[str]:
    return [str(each) for each in reference.races.values()]


def test_missing_extra_and_different_objects_are_named() -> None:
    expected = widget("a", spec={"ports": [{"name": "http", "port": 80}]}) | widget("b")
    found = widget("a", spec={"ports": [{"name": "http", "port": 81}], "on": True}) | widget("ns")
    assert differences(learn(expected, expected), found) == [
        "Widget ns/b is missing",
        "Widget ns/ns should not exist",
        "Widget ns/a: spec.ports[name=http].port is 81, expected 80",
        "Widget ns/a: spec.on is true, expected not set",
    ]


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("by 0b0c4a5e-1111-4222-8333-444455556666", "by 1b0c4a5e-1111-4222-8333-444455556667"),
        ("at 2026-01-02T03:04:05Z", "at 2026-01-02T03:04:06.123+00:00"),
        ("Fri, 02 Jan 2026 03:04:05 GMT", "Fri, 02 Jan 2026 03:05:06 GMT"),
        ("backup-20260102030405", "backup-20260102030406"),
        (1767323045, 1767323046.5),
        ("http://127.96.0.4:80", "http://127.97.1.5:80"),
        (["a", "b"], ["b", "a"]),
        ({}, None),
    ],
)
def test_what_differs_by_nature_matches_even_if_the_references_agree(one: Any, other: Any) -> None:
    assert differences(learn(widget(x=one), widget(x=one)), widget(x=other)) == []


def test_long_values_are_shown_where_they_differ() -> None:
    one, other = (widget(x="a" * 100 + each) for each in ("on", "off"))
    same = "…" + "a" * 22
    assert differences(learn(one, one), other) == [
        f'Widget ns/a: x is {same}off", expected {same}on"'
    ]


def test_a_time_is_masked_inside_a_secret() -> None:
    def secret(text: bytes) -> Objects:
        data = {"since": base64.b64encode(text).decode()}
        return {Key("secrets", "Secret", "ns", "a"): {"metadata": {}, "data": data}}

    reference = learn(secret(b"1767323045"), secret(b"1767323045"))
    assert differences(reference, secret(b"1767323099")) == []
    assert differences(reference, secret(b"never")) != []


def test_a_random_value_must_exist_and_hides_nothing_beside_it() -> None:
    reference = learn(*(widget(config=f"password={each}\nport=1") for each in "xyz"))
    assert races(reference) == []
    assert differences(reference, widget(config="password=w\nport=1")) == []
    assert len(differences(reference, widget(config="password=w\nport=2"))) == 1
    assert len(differences(reference, widget())) == 1


def test_simultaneous_runs_may_share_a_value_that_depends_on_the_time() -> None:
    runs = [widget(hash=each) for each in ("a1", "a1", "a1", "b2")]
    assert races(learn(*runs, together=3)) == []
    assert races(learn(*runs)) == ['Widget ns/a: hash is "a1" in 3, "b2" in 1 of 4 runs']


def test_objects_with_generated_names_are_counted() -> None:
    def workers(*suffixes: str) -> Objects:
        named = (widget(f"w-{each}", peers={f"w-{each}": "up"}) for each in suffixes)
        return {key: obj for each in named for key, obj in each.items()}

    reference = learn(workers("x7k2p", "b4n9q"), workers("m5z8r", "c6d2f"))
    assert races(reference) == []
    assert differences(reference, workers("g8h4j", "l2s5t")) == []
    assert differences(reference, workers("g8h4j", "l2s5t", "v9w2x")) == [
        "Widget ns/w-*: there are 3, expected 2"
    ]


def test_a_race_exempts_only_its_own_field() -> None:
    reference = learn(widget(phase="Pending", size=1), widget(phase="Running", size=1))
    assert races(reference) == ['Widget ns/a: phase is "Pending" in 1, "Running" in 1 of 2 runs']
    assert differences(reference, widget(phase="Running", size=2)) == [
        "Widget ns/a: size is 2, expected 1"
    ]


def test_an_object_that_some_runs_lack_is_a_race_but_is_still_compared() -> None:
    reference = learn(widget(size=1), widget(size=1), {})
    assert races(reference) == ["Widget ns/a: the number of objects is 1 in 2, 0 in 1 of 3 runs"]
    assert differences(reference, {}) == []
    assert differences(reference, widget(size=2)) == ["Widget ns/a: size is 2, expected 1"]


def test_a_recreation_counts_unless_the_references_delete_the_object_in_those_steps() -> None:
    run = [state(widget()), state(widget()), state(widget(), deleted=widget())]
    reference = Reference({}, [run, run], Ignores())
    recreated = state(widget(), deleted=widget())
    assert [each.type for each in reference.differences(recreated, 1, 0)] == ["recreated"]
    assert reference.differences(recreated, 2, 0) == []


def test_an_object_of_the_snapshot_that_no_reference_touches_must_stay() -> None:
    ((key, obj),) = widget(size=1).items()
    assert obj is not None
    reference = Reference({key: obj}, [[state({})]] * 2, Ignores())
    assert differences(reference, {}) == []
    assert differences(reference, {key: None}) == ["Widget ns/a is missing"]
    assert differences(reference, widget(size=2)) == ["Widget ns/a: size is 2, expected 1"]


@pytest.mark.parametrize(
    ("pattern", "is_ignored"),
    [
        ("widget:status", True),
        ("widgets/a:status.conditions[type=Ready].count", True),
        ("*:*.count", True),
        ("widgets.example.com/b:status", False),
        ("Widget:stat", False),
    ],
)
def test_a_pattern_ignores_a_field_and_everything_below_it(pattern: str, is_ignored: bool) -> None:
    one, other = (widget(status={"conditions": [{"type": "Ready", "count": n}]}) for n in (1, 2))
    assert (differences(learn(one, one, ignore=(pattern,)), other) == []) == is_ignored


def test_a_pattern_that_matches_nothing_is_known_and_an_invalid_one_is_refused() -> None:
    ignores = Ignores(["Widget/a", "Gadget"])
    assert ignores.hides(*widget())
    assert ignores.unused == {"Gadget"}
    with pytest.raises(ValueError, match=r"must be KIND\[/NAME\]\[:FIELD\]"):
        Ignores(["Widget:"])


def test_only_the_pods_of_built_in_controllers_are_derived() -> None:
    owned = [{"kind": "Pod", "metadata": {"ownerReferences": [{"kind": k}]}} for k in ("Job", "X")]
    assert [is_derived(each) for each in owned] == [True, False]


@pytest.mark.parametrize(
    ("status", "differs"),
    [
        ({"lastErrorTime": "2026-01-02T03:04:05Z"}, False),
        ({"conditions": [{"type": "Degraded", "status": "False", "reason": "Fixed"}]}, False),
        ({"conditions": [{"type": "Degraded", "status": "True"}]}, True),
        ({"conditions": [{"type": "Ready", "status": "False"}]}, True),
    ],
)
def test_a_status_may_show_that_a_fault_is_over(status: Json, differs: bool) -> None:
    assert bool(differences(learn(widget(), widget()), widget(status=status))) == differs


@pytest.mark.sampled
@pytest.mark.parametrize("expected", ["True", "False", None])
@pytest.mark.parametrize("found", ["True", "False", None])
@pytest.mark.parametrize(
    ("plan", "step", "is_hidden"),
    [
        (Plan("downtime", 1, 2), 2, True),
        (Plan("downtime", 1, 2), 3, True),
        (Plan("downtime", 1, 2), 0, False),
        (Plan("downtime", 2, 2), 2, False),
        (Plan("stale-view", 1, 2), 2, False),
    ],
)
def test_a_false_condition_counts_as_absent_only_after_a_hidden_step(
    expected, found, plan, step, is_hidden
):
    def suspended(status, size):
        conditions = [{"type": "Suspended", "status": status, "reason": "Why"}] if status else []
        return widget(status={"conditions": conditions, "size": size})

    reference = learn(suspended(expected, 1), suspended(expected, 1))
    seen = reference.differences(state(suspended(found, 2)), 0, -1, plan.has_hidden_steps(step))
    is_alike = expected == found or (is_hidden and {expected, found} == {"False", None})
    assert {each.path[1] for each in seen} == ({"size"} if is_alike else {"size", "conditions"})


def observed(generation, seen):
    status = {"observedGeneration": seen, "child": {"observedGeneration": seen}}
    return widget(metadata={"generation": generation}, status=status)


@pytest.mark.parametrize(
    ("expected", "found", "value"),
    [
        (observed(2, 2), observed(3, 3), ""),
        (observed(2, 2), observed(3, 2), "outdated"),
        (observed(2, 2), observed(2, None), "not set"),
        (observed(2, 1), observed(2, 2), ""),
        (observed(2, 1), observed(5, 3), ""),
    ],
)
def test_an_observed_generation_must_be_current_if_that_of_the_references_is(
    expected, found, value
):
    message = f"Widget ns/a: status.observedGeneration is {value}, expected current"
    assert differences(learn(expected, expected), found) == [message] * bool(value)
    ignoring = learn(expected, expected, ignore=("Widget:status.observedGeneration",))
    assert differences(ignoring, found) == []


def test_a_timestamp_that_only_some_runs_have_is_no_finding() -> None:
    reference = learn(widget(), widget(), widget(spec={"added": "2026-01-02T03:04:05Z"}))
    assert findings.for_races([*reference.races.values()], []) == []
