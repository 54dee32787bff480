"""The times at which a pod's containers are probed, in virtual time."""

import asyncio
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.contracts.waits import KUBERNETES, SHORT
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase
from pybernetes.services.nodeagent.pods.prober import Prober
from pybernetes.services.nodeagent.pods.probes import PodProbes
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from tests.support.builders import pod_tree
from tests.support.loop import simulate
from tests.support.one_node import UNUSED_APISERVER

START = datetime(2030, 1, 1, tzinfo=UTC)
BOTH_WAITS = pytest.mark.parametrize("waits", [SHORT, KUBERNETES])


class Application(Prober):
    """A container that notes when each command is run, and passes while `is_well(time)`."""

    def __init__(self, waits, is_well):
        super().__init__(
            FakeRuntime(Config(), SystemClock()), first_probe_max_s=waits.first_probe_max_s
        )
        self.times = {}
        self.is_well = is_well

    async def run(self, uid, name, command):
        now_s = asyncio.get_running_loop().time()
        self.times.setdefault(command[0], []).append(round(now_s, 3))
        return self.is_well(now_s), ""


def probe_times(
    waits, *, is_well=lambda _: True, starts=(0,), for_s=65, reasons=None, is_ending=False, **probes
):
    """Return the times of each probe of a container whose runs start at the times `starts`.

    The reasons of the pod's events are added to the list `reasons`.
    """
    fields = {f"{kind}Probe": {"exec": {"command": [kind]}, **probes[kind]} for kind in probes}
    pod = msgspec.convert(pod_tree(containers=[{"name": "main", "image": "app", **fields}]), Pod)
    application = Application(waits, is_well)

    async def main(_rng):
        loop = asyncio.get_running_loop()

        def sync():
            attempt = sum(start_s <= loop.time() for start_s in starts) - 1
            started_at = START + timedelta(seconds=starts[attempt])
            run = ContainerRun("main", attempt, str(attempt), "", "", Phase.RUNNING, started_at)
            now = START + timedelta(seconds=loop.time())
            pod_probes.follow(pod, Observed(None, {"main": (run,)}), now, is_ending=is_ending)

        client = ObjectsClient(dial(UNUSED_APISERVER, None), field_manager="test")
        recorder = EventRecorder(client, component="test", clock=SystemClock(), ids=SystemIds())
        pod_probes = PodProbes(application, recorder, lambda: loop.call_soon(sync))
        async with asyncio.TaskGroup() as pod_probes.tasks:
            for start_s in starts:
                loop.call_at(start_s, sync)
            await asyncio.sleep(for_s)
            pod_probes.stop()
        if reasons is not None:
            reasons.extend(event.split()[0] for event in recorder.left())

    simulate(main, seed=0)
    return application.times


@BOTH_WAITS
@pytest.mark.parametrize(
    ("delay_s", "period_s", "expected"),
    [
        (0, 30, [30, 60]),
        (3, 30, [30, 60]),
        (30, 30, [30, 60]),
        (45, 10, [50, 60]),
        (62, 1, [62, 63, 64]),
    ],
)
def test_a_liveness_probe_skips_the_ticks_within_its_delay(waits, delay_s, period_s, expected):
    probe = {"initialDelaySeconds": delay_s, "periodSeconds": period_s}
    assert probe_times(waits, liveness=probe, for_s=64.5) == {"liveness": expected}


@BOTH_WAITS
def test_a_liveness_probe_waits_for_its_first_tick_after_the_startup_probe(waits):
    times = probe_times(
        waits,
        is_well=lambda now_s: now_s > 15,
        startup={"periodSeconds": 11, "failureThreshold": 9},
        liveness={"periodSeconds": 20},
    )
    early_attempts = [0] if waits is SHORT else []
    assert times == {"startup": [*early_attempts, 11, 22], "liveness": [40, 60]}


@pytest.mark.parametrize("delay_s", [0, 3, 30])
def test_with_short_waits_a_startup_probe_passes_when_its_delay_ends_but_liveness_waits(delay_s):
    times = probe_times(
        SHORT,
        startup={"initialDelaySeconds": delay_s, "periodSeconds": 30},
        readiness={"periodSeconds": 100},
        liveness={"periodSeconds": 10},
    )
    assert times == {"startup": [delay_s], "readiness": [delay_s], "liveness": [40, 50, 60]}


@pytest.mark.parametrize(("for_s", "expected"), [(29, []), (31, ["Unhealthy"])])
def test_the_failure_of_an_early_startup_probe_does_not_count(for_s, expected):
    probe = {"initialDelaySeconds": 3, "periodSeconds": 30, "failureThreshold": 1}
    reasons = []
    times = probe_times(SHORT, is_well=lambda _: False, for_s=for_s, reasons=reasons, startup=probe)
    assert times["startup"][0] == 3
    assert reasons == expected


@BOTH_WAITS
def test_the_ticks_go_on_across_a_restart(waits):
    probe = {"initialDelaySeconds": 5, "periodSeconds": 20}
    assert probe_times(waits, starts=(0, 27, 57), for_s=85, liveness=probe) == {
        "liveness": [20, 40, 80]
    }


def test_a_pod_that_the_node_terminates_keeps_only_its_readiness_probe():
    probe = {"periodSeconds": 30}
    times = probe_times(KUBERNETES, is_ending=True, readiness=probe, liveness=probe)
    assert times.keys() == {"readiness"}


def test_with_short_waits_a_readiness_probe_begins_when_its_delay_ends():
    probe = {"initialDelaySeconds": 10, "periodSeconds": 30}
    assert probe_times(SHORT, readiness=probe) == {"readiness": [10, 30, 60]}


@pytest.mark.parametrize(
    ("delay_s", "is_well", "expected"),
    [
        (0, lambda _: False, [1, 2, 32, 62]),
        (10, lambda _: True, [32, 62]),
        (0, lambda now_s: now_s < 20, [1, 31, 31, 61]),  # becoming unready causes a sync
    ],
)
def test_a_node_also_probes_readiness_when_it_syncs_the_pod(delay_s, is_well, expected):
    probe = {"initialDelaySeconds": delay_s, "periodSeconds": 30}
    times = probe_times(KUBERNETES, is_well=is_well, readiness=probe)["readiness"]
    assert times == expected


def test_a_node_probes_readiness_as_soon_as_the_startup_probe_has_passed():
    times = probe_times(KUBERNETES, startup={}, readiness={"periodSeconds": 60})
    assert times == {"startup": [10], "readiness": [10]}
