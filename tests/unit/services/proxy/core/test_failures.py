"""When failed connections are reported, and with which words."""

import errno

import msgspec
import pytest

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.contracts import forgiven
from pybernetes.services.proxy.core import failures
from pybernetes.services.proxy.core.failures import Failure, Tallies
from pybernetes.services.proxy.core.table import UDP, Backend, Front, Route

BACKEND = Backend("10.244.1.7", 8080)
POD = {"kind": "Pod", "name": "web-abc"}


def slices(target=POD, **conditions) -> tuple[EndpointSlice, ...]:
    endpoint = {"addresses": [BACKEND.address], "conditions": conditions, "targetRef": target}
    return (msgspec.convert({"addressType": "IPv4", "endpoints": [endpoint]}, EndpointSlice),)


OTHER = (msgspec.convert({"endpoints": [{"addresses": ["10.244.1.8"]}]}, EndpointSlice),)


def totals(tallies: Tallies, now_s: float) -> list[Failure]:
    return [report.total for report in tallies.take_due(now_s, lambda _: slices())]


def failure(error=errno.ECONNREFUSED, *, count=1, target=POD, protocol="TCP"):
    front = Front("10.96.0.5", 80, protocol)
    route = Route("shop/web", "", front, (BACKEND,), slices=slices(target))
    return Failure(route, BACKEND, error, count)


@pytest.mark.parametrize(
    ("total", "current", "expected"),
    [
        (
            failure(count=12),
            slices(),
            "12 connections to Service web failed: pod web-abc is Ready"
            " but refuses port 8080. Add a readinessProbe",
        ),
        (
            failure(errno.ETIMEDOUT),
            slices(),
            "1 connection to Service web failed: pod web-abc is Ready but does not answer on port",
        ),
        (failure(), slices(ready=False, terminating=True) + OTHER, "Add a preStop hook"),
        (failure(), (), "pod web-abc was deleted while no other pod was Ready"),
        (failure(), OTHER, "pod web-abc stopped serving port 8080 as soon as it was deleted"),
        (failure(), slices(ready=False), "while it was Ready"),
        (failure(target=None), slices(None), "endpoint 10.244.1.7 is listed as ready but refuses"),
        (failure(errno.ETIMEDOUT)._replace(is_cut=True), slices(), "cut off by a node fault"),
        (failure(protocol=UDP, count=2), slices(), "2 UDP flows to Service web"),
    ],
)
def test_the_message_names_the_cause(total, current, expected) -> None:
    tallies = Tallies()
    tallies.add(total, 0.0)
    (report,) = tallies.take_due(1.0, lambda _: current)
    assert expected in report.message
    assert forgiven.blamed_backend(report.message) in ("web-abc", BACKEND.address)


def test_a_later_report_keeps_the_cause_although_the_pod_is_gone() -> None:
    tallies = Tallies()
    causes = set()
    for now_s, current in ((0, slices()), (10, OTHER)):
        tallies.add(failure(), now_s)
        (report,) = tallies.take_due(now_s + 1, lambda _, current=current: current)
        causes.add(report.cause)
    assert len(causes) == 1


def test_an_hour_of_failures_gives_a_few_reports_with_growing_totals() -> None:
    tallies = Tallies()
    reports = {}
    for now_s in range(3600):
        tallies.add(failure(), now_s)
        for total in totals(tallies, now_s + 0.5):
            reports[now_s] = total.connection_count
    assert list(reports)[:4] == [0, 5, 15, 35]
    assert len(reports) <= 12
    assert all(count == now_s + 1 for now_s, count in reports.items())


def test_an_endpoint_that_has_stopped_failing_is_forgotten() -> None:
    tallies = Tallies()
    assert tallies.add(failure(), 0.0)
    assert list(tallies.unreported_services()) == ["shop/web"]
    assert totals(tallies, 0.0) == []
    assert totals(tallies, tallies.next_due_s()) == [failure()]
    assert list(tallies.unreported_services()) == []
    assert totals(tallies, tallies.next_due_s()) == []
    assert tallies.next_due_s() is None


def test_the_number_of_tallies_is_bounded() -> None:
    tallies = Tallies()
    first = failure()
    for port in range(1, failures.TALLIES_MAX + 10):
        tallies.add(first._replace(backend=Backend(BACKEND.address, port)), 0.0)
    assert len(totals(tallies, 1.0)) == failures.TALLIES_MAX
