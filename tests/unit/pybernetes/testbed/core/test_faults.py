"""Which fault hits which request, and what is said about one that is invalid or never fires."""

import math
from typing import Any

import pytest

from pybernetes.testbed.core.faults import Fault, Faults, status_of
from pybernetes.testbed.core.requests import Request

CREATE = Request("create", "", "secrets", "", "shop", "key", is_write=True)
WATCH = Request("watch", "", "secrets")


def hits(fault: Fault, *requests: Request) -> list[bool]:
    faults = Faults()
    faults.add(fault, revision=1)
    return [faults.pick(each, 0.0) is not None for each in requests]


@pytest.mark.parametrize(
    ("fault", "is_hit"),
    [
        (Fault("fail"), True),
        (Fault("fail", "write", "secrets", "k*", "shop"), True),
        (Fault("fail", "update", "secrets"), False),
        (Fault("fail", "create", "secrets/status"), False),
        (Fault("fail", "create", "secrets.example.com"), False),
        (Fault("fail", name="ke"), False),
        (Fault("fail", namespace="other"), False),
        (Fault("end_watch", resource="secrets"), False),
    ],
    ids=str,
)
def test_every_part_of_a_selector_must_match(fault: Fault, is_hit: bool) -> None:
    assert hits(fault, CREATE) == [is_hit]


def test_occurrence_and_times_count_only_selected_requests() -> None:
    requests = (CREATE, WATCH, CREATE, CREATE, CREATE)
    assert hits(Fault("fail", "create", occurrence=2, times=2), *requests) == [0, 0, 1, 1, 0]
    assert hits(Fault("fail", "write", times=None), *requests) == [1, 0, 1, 1, 1]
    assert hits(Fault("fail"), Request("get", name="/apis")) == [0]


def test_two_faults_for_one_request_hit_in_turn_and_a_removed_one_does_not() -> None:
    faults = Faults()
    first, removed, second = (faults.add(Fault("fail", code=code)) for code in (409, 429, 500))
    faults.remove(removed)
    assert [faults.pick(CREATE, 0.0) for _ in range(3)] == [first, second, None]


def test_a_stale_list_holds_the_watch_only_after_it_has_been_served() -> None:
    faults = Faults()
    faults.add(Fault("stale_list", seconds=2), revision=7)
    assert faults.pick(Request("list", "", "secrets"), 1.0) is None
    assert faults.delivery_time(WATCH, 5.0) == 5.0
    assert faults.pick(Request("list", "", "secrets", allows_stale=True), 10.0)
    assert [faults.delivery_time(WATCH, at) for at in (11.0, 13.0)] == [12.0, 13.0]
    faults.add(Fault("delay_watch", seconds=3))
    assert faults.delivery_time(WATCH, 13.0) == 16.0
    faults.add(Fault("delay_watch"))
    assert faults.delivery_time(WATCH, 13.0) == math.inf


@pytest.mark.parametrize(
    ("action", "options", "message"),
    [
        ("explode", {}, "unknown fault 'explode'"),
        ("fail", {"verb": "post"}, "fail: unknown verb 'post'; use one of: get, list"),
        ("fail", {"resource": "Secret s"}, "not a resource"),
        ("fail", {"occurrence": 0}, "occurrence must be 1 or more"),
        ("fail", {"times": 0}, "times must be 1 or more"),
        ("fail", {"code": 200}, "code must be one of 403, 404, 409"),
        ("fail", {"seconds": 1}, "seconds does not apply"),
        ("fail", {"name": None}, "name must be a string"),
        ("delay", {"seconds": "1s"}, "seconds must be a positive number"),
        ("delay", {"seconds": math.nan}, "seconds must be a positive number"),
        ("end_watch", {"name": "key"}, "name does not apply"),
    ],
)
def test_an_invalid_fault_is_refused(action: Any, options: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        Fault(action, **options)


def test_a_fault_prints_as_the_statement_that_sets_it() -> None:
    odd = Request("patch", "", "secrets", "", "shop", 'a"*', occurrence=2)
    fault = Fault.for_request("fail", odd, code=409)
    assert fault.line("shop") == (
        'pyb.faults.fail("patch", "secrets", name="a\\"[*]", namespace=pyb.namespace,'
        " occurrence=2, code=409)"
    )
    assert hits(fault, odd, odd) == [False, True]
    assert str(Fault("delay_watch", seconds=1.5)) == 'pyb.faults.delay_watch("*", seconds=1.5)'


def test_a_conflict_on_create_means_that_the_object_exists() -> None:
    update = Request("update", "", "secrets", name="key")
    assert [status_of(409, each)["reason"] for each in (CREATE, update)] == [
        "AlreadyExists",
        "Conflict",
    ]


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        (Fault("fail", "create", "pods"), "the operator's requests: create secrets, watch secrets"),
        (Fault("fail", "create", "secrets", "kye"), "these requests: create shop/key, watch"),
        (Fault("fail", "create", occurrence=2), "it selected 1 of the operator's requests"),
        (Fault("delay_watch"), "no watch that it selects had an event"),
        (Fault("stale_list"), "had resourceVersion=0 or was streamed; others are never stale"),
    ],
    ids=range(5),
)
def test_a_fault_that_never_fired_is_explained(fault: Fault, reason: str) -> None:
    faults = Faults()
    faults.add(fault, revision=1)
    faults.pick(CREATE, 0.0)
    (problem,) = faults.clear([CREATE, WATCH])
    assert problem.startswith(f"{fault} never fired; ")
    assert problem.endswith(reason)
    assert faults.clear([]) == []


def test_listeners_hear_of_a_new_fault_and_of_its_first_hit() -> None:
    faults = Faults()
    heard = []
    faults.listeners.append(lambda: heard.append(faults.injections[0].hits))
    fault = faults.add(Fault("fail"))
    for _ in range(2):
        faults.record_hit(fault)
    assert heard == [0, 1]
    with pytest.raises(ValueError, match="no resourceVersion is known"):
        faults.add(Fault("stale_list", resource="secrets"))
