"""Request metrics with Kubernetes' labels and bounded cardinality."""

import asyncio
import sys
import time
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from pybernetes.component.metrics import Metrics, labelled
from pybernetes.schema import scheme
from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.core.auth.accesses import access_to
from pybernetes.services.apiserver.core.served_resources import ServedResources
from pybernetes.services.apiserver.filters.flow_control import FlowControl
from pybernetes.services.apiserver.http.recording import LABELS, CallRecording, Recorder
from pybernetes.services.apiserver.storage.etcd_timings import Timings, operation_of
from pybernetes.services.apiserver.wire.messages import Response, Stream
from pybernetes.transport.http.request import Headers

SERVED = ServedResources(scheme.load())
POD = "/api/v1/namespaces/default/pods/web"


class FakeRequest:
    """The parts of a request that the recorder reads."""

    def __init__(self, method: str, path: str, query: Any = (), content_type: str = "") -> None:
        self.method = method
        self.path = path
        self.query = list(query)
        self.headers = Headers([(b"content-type", content_type.encode())])

    def header(self, name: str) -> str:
        return self.headers.get(name, "")


async def empty_stream() -> Any:
    for _ in ():
        yield b""


def recorded(request: Any, response: Any, recorder: Recorder | None = None) -> tuple[str, ...]:
    recorder = recorder or Recorder(SERVED, time.monotonic)
    recording = recorder.begin(request)
    recording.record_response(response)
    recording.end()
    assert recorder.inflight == {"mutating": 0, "readOnly": 0}
    (series,) = recorder.series()
    assert series.running == 0
    return series.key


OK = Response(200, b"{}")


@pytest.mark.parametrize(
    ("request_", "response", "expected"),
    [
        (FakeRequest("GET", POD), OK, "GET  v1 pods  resource "),
        (FakeRequest("GET", "/api/v1/pods"), OK, "LIST  v1 pods  cluster "),
        (FakeRequest("GET", "/api/v1/namespaces/a/pods"), OK, "LIST  v1 pods  namespace "),
        (FakeRequest("POST", "/api/v1/namespaces/a/pods"), OK, "POST  v1 pods  resource "),
        (FakeRequest("PUT", f"{POD}/status"), OK, "PUT  v1 pods status resource "),
        (
            FakeRequest("DELETE", "/apis/apps/v1/namespaces/a/deployments"),
            OK,
            "DELETECOLLECTION apps v1 deployments  namespace ",
        ),
        (
            FakeRequest("PATCH", POD, [("dryRun", "All")], "application/apply-patch+yaml"),
            OK,
            "APPLY  v1 pods  resource All",
        ),
        (FakeRequest("GET", f"{POD}/exec"), OK, "CONNECT  v1 pods exec resource "),
        (FakeRequest("GET", "/api/v1/pods"), Stream(empty_stream()), "WATCH  v1 pods  cluster "),
        (FakeRequest("GET", "/livez/ping"), OK, "GET    /livez  "),
        (FakeRequest("BREW", "/coffee"), OK, "other      "),
        (FakeRequest("GET", "/apis/no/v1/such"), OK, "LIST     cluster "),
        (FakeRequest("GET", f"{POD}/nonsense"), OK, "GET     resource "),
    ],
)
def test_a_request_is_counted_under_its_labels(
    request_: FakeRequest, response: Any, expected: str
) -> None:
    assert " ".join(recorded(request_, response)) == expected


def test_unserved_resources_share_one_series() -> None:
    recorder = Recorder(SERVED, time.monotonic)
    for number in range(50):
        recorded(FakeRequest("GET", f"/apis/g{number}/v1/things/x"), OK, recorder)


def test_grpc_calls_for_unserved_resources_share_one_series() -> None:
    recorder = Recorder(SERVED, time.monotonic)
    for number in range(50):
        access = access_to("get", f"g{number}", "v1", "things", "", "x", f"sub{number}")
        recording = CallRecording(recorder, access, is_dry_run=False)
        recording.record_response(404)
        recording.end()
    assert [(each.key, each.codes) for each in recorder.series()] == [
        (("GET", "", "", "", "", "resource", ""), {404: 50})
    ]


async def test_the_sli_excludes_the_time_in_an_apf_queue() -> None:
    recorder = Recorder(SERVED, time.monotonic)
    control = FlowControl(1, lambda *_: 0)
    user = User("someone", ("system:authenticated",))
    access = access_to("get", "", "v1", "pods", "default", "web")
    flow = control.flow_of(user, access)
    held_s = 0.05

    async def request() -> None:
        recording = CallRecording(recorder, access, is_dry_run=False)
        await control.begin(flow, user, access)
        recording.record_response(200)
        recording.end()

    await control.begin(flow, user, access, 1)
    flow.level.used += 1_000  # more seats than the priority level can borrow
    queued = asyncio.create_task(request())
    await asyncio.sleep(0)
    assert flow.level.waiting == 1
    await asyncio.sleep(2 * held_s)
    control.end(flow, 1_001)
    await queued
    (series,) = recorder.series()
    assert 0 < series.sli_seconds.sum <= series.seconds.sum - held_s


def test_streams_are_counted_separately_from_in_flight_requests() -> None:
    recorder = Recorder(SERVED, time.monotonic)
    recording = recorder.begin(FakeRequest("GET", "/api/v1/pods"))  # type: ignore[arg-type]
    assert recorder.inflight["readOnly"] == 1
    recording.record_response(Stream(empty_stream()))
    (series,) = recorder.series()
    assert (recorder.inflight["readOnly"], series.running) == (0, 1)
    recording.end()
    assert (series.running, series.codes) == (0, {200: 1})


def test_request_cancelled_before_its_response_is_not_counted() -> None:
    recorder = Recorder(SERVED, time.monotonic)
    recorder.begin(FakeRequest("DELETE", POD)).end()  # type: ignore[arg-type]
    assert recorder.series() == []
    assert recorder.inflight["mutating"] == 0


def test_counting_a_repeated_read_takes_few_calls() -> None:
    recorder = Recorder(SERVED, time.monotonic)
    request: Any = FakeRequest("GET", POD)

    def calls() -> int:
        events: list[str] = []
        before = sys.getprofile()
        sys.setprofile(lambda frame, event, argument: events.append(event))
        try:
            recording = recorder.begin(request)
            recording.record_response(OK)
            recording.end()
        finally:
            sys.setprofile(before)
        return events.count("call")

    first = calls()
    second = calls()
    assert second <= 12 < first  # only the first parses the path


def test_store_requests_are_counted_by_resource() -> None:
    timings = Timings(lambda key: ("", "pods") if key.startswith("/registry/pods/") else None)
    timings.observe("get", "/registry/pods/a/b", 0.01)
    timings.observe("revision", "", 0.5)
    assert timings.histograms.keys() == {("get", "", "pods"), ("revision", "", "")}
    key = "/registry/pods/a/b"
    assert operation_of({key: 0}, {key: b"{}"}) == ("create", key)
    assert operation_of({"other": 3, key: 7}, {key: b"{}"}) == ("update", key)
    assert operation_of({key: 7}, {}) == ("delete", key)


def test_label_values_are_escaped() -> None:
    values = [(('a"\n', "b", "", "", "", ""), 1.0)]
    text = Metrics(lambda: [labelled("x_total", "X.", LABELS, values)]).text().decode()
    (family,) = (one for one in text_string_to_metric_families(text) if one.name == "x")
    assert family.samples[0].labels["verb"] == 'a"\n'
