import asyncio
import errno
import random

import grpc
import pytest

from pybernetes.client.settle import NotSettledError
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.errors import Forbidden, Timeout, Unavailable
from pybernetes.testbed.explore.failures import FAILURES, RUNS_MAX, Stage, run_with_retries
from pybernetes.testbed.explore.scenario import ExploreError

NONE = grpc.aio.Metadata()
CAUSES = {
    Timeout("Deadline Exceeded"): "the API server does not respond: Deadline Exceeded",
    Unavailable("refused"): "the API server does not respond: refused",
    Forbidden("no"): "Forbidden: no",
    grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, NONE, NONE, "reset"): (
        "the store does not respond: reset"
    ),
    NotSettledError(1, {}): "the cluster is not settled after 1 s",
    ClusterError("controller crashed"): "controller crashed",
    OSError(errno.ENOSPC, "disk full"): "OSError: [Errno 28] disk full",
    TimeoutError(): "TimeoutError",
    ExceptionGroup("", [ExceptionGroup("", [KeyError("a")])]): "KeyError: 'a'",
    ExploreError("1.yaml: refused"): "1.yaml: refused",
    ValueError("jobs: must be 1"): "jobs: must be 1",
}
STAGES = ("setup", "startup", "step 1", "step 2", "clean-up")


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(30))
async def test_every_failure_names_its_step_and_cause(seed):
    rng = random.Random(seed)
    stage = Stage()
    failures = []

    async def work():
        stage.name, error = rng.choice(STAGES), rng.choice([*CAUSES])
        failures.append((stage.name, error))
        raise error

    with pytest.raises(FAILURES) as raised:
        await run_with_retries(work, stage)
    if isinstance(failures[-1][1], ExploreError | ValueError):
        assert raised.type is type(failures[-1][1])
        del failures[:-1]
    else:
        assert (raised.type, len(failures)) == (ClusterError, RUNS_MAX)
    expected = dict.fromkeys(f"{name}: {CAUSES[error]}" for name, error in failures)
    assert str(raised.value).split("; ") == [*expected]


@pytest.mark.parametrize("error", CAUSES, ids=lambda each: type(each).__name__)
async def test_a_failure_during_the_clean_up_does_not_defeat_the_time_limit(error):
    runs = []

    async def work():
        runs.append(error)
        try:
            await asyncio.Event().wait()
        finally:
            raise error

    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await run_with_retries(work, Stage())
    assert runs == [error]
