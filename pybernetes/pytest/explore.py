"""`pyb.explore`: tests an operator by running a scenario many times, each with another fault.

`testbed/explore` does the exploring. This module adapts the user's blocking function to it. pyb.py
turns `explore` into a method, which is why its first parameter is `self`.
"""

import asyncio
import inspect
import traceback
import warnings
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any

import pytest

from pybernetes.linux.temporary import temporary_directory
from pybernetes.testbed.core.report import Outcome, Report, Step
from pybernetes.testbed.core.reproduction import literal
from pybernetes.testbed.explore import scenario as defaults
from pybernetes.testbed.explore.scenario import ExploreError, Invariant, Options, Scenario, Target
from pybernetes.testbed.operator import Command

from .access import Access
from .namespace import Namespace

ScenarioFunction = Callable[[Any], object]
"""A scenario: a function, or a generator function, of a `Pyb`."""

END = Step("the end of the scenario", "next(steps, None)")
"""The last step of a generator: its name, and the code that runs it in a generated test."""


async def explore(
    self: Namespace[Any],
    scenario: ScenarioFunction,
    command: Command,
    *,
    deploy: str | PathLike[str] | None = None,
    deployment: str = "",
    host_network: bool = False,
    service_account: str = "",
    env: Mapping[str, str] | None = None,
    cwd: str | PathLike[str] | None = None,
    webhook_service: str = "",
    webhook_port: int = 0,
    ignore: Sequence[str] = (),
    invariants: Sequence[Invariant] = (),
    faults: Sequence[str] = (),
    time_limit_s: float = defaults.TIME_LIMIT_S,
    retry_delay_s: float | None = None,
    quiet_s: float = defaults.QUIET_S,
    settle_s: float = defaults.SETTLE_S,
    references: int = defaults.REFERENCES,
    jobs: int | None = None,
    plans: Sequence[str] = (),
    shard: str = "1/1",
    check: bool = True,
) -> Report:
    """Run a scenario and an operator once for each single fault, in copies of this cluster.

    `scenario` gets a `Pyb` for this namespace in a copy, and each `yield` in it ends a step. Raises
    AssertionError with the report if there are findings, or if the report is incomplete; with
    `check=False` the report is only returned. docs/explore.md describes the options.
    """
    options = Options(
        namespace=self.name,
        service_account=service_account,
        webhook_service=webhook_service,
        webhook_port=webhook_port,
        deploy=None if deploy is None else Path(deploy),
        deployment=deployment,
        host_network=host_network,
        env=env,
        cwd=None if cwd is None else Path(cwd),
        ignore=ignore,
        invariants=invariants,
        faults=faults,
        time_limit_s=time_limit_s,
        retry_delay_s=retry_delay_s,
        quiet_s=quiet_s,
        settle_s=settle_s,
        references=references,
        jobs=jobs,
        plans=plans,
        shard=shard,
    )
    report = await _run_exploration(self, scenario, command, options)
    if check and (report.findings or not report.is_complete):
        raise AssertionError(report.text)
    have_all_passed = all(result.outcome is Outcome.PASSED for result in report.results)
    if check and (report.notes or not have_all_passed):
        warnings.warn(pytest.PytestWarning(report.text), stacklevel=1)
    return report


async def _run_exploration(
    namespace: Namespace[Any], function: ScenarioFunction, command: Command, options: Options
) -> Report:
    from pybernetes.testbed.explore import engine  # slow to import

    def replay(plan: str) -> str:
        return f"pyb.explore(..., plans={literal([plan], namespace.name)})"

    if any(started.operator.is_running for started in namespace.cluster.operators):
        raise ValueError("explore: starts the operator itself; stop that of pyb.operator first")
    snapshot = await namespace.cluster.snapshot_in(namespace.name, verb="explore")
    scenario = _wrap_scenario(namespace.cluster, function)
    try:
        return await engine.explore(scenario, command, options, snapshot, replay=replay)
    except ExploreError as error:
        if isinstance(error.__cause__, pytest.skip.Exception):
            raise error.__cause__ from None
        raise AssertionError(str(error)) from None


def _wrap_scenario(cluster: Any, function: ScenarioFunction) -> Scenario:
    """Wrap the user's function as a `Scenario`. A function that does not yield is one step."""
    is_async = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
    if is_async or not callable(function):
        raise ValueError("scenario: must be a function of a Pyb, and not an async one")
    name = getattr(function, "__name__", "scenario")
    if inspect.isgeneratorfunction(function):
        return Scenario(partial(_run_steps, cluster, function, END), code=(f"steps = {name}(pyb)",))
    return Scenario(partial(_run_steps, cluster, function, Step(name, f"{name}(pyb)")))


async def _run_steps(
    parent: Any, scenario: ScenarioFunction, last_step: Step, target: Target
) -> AsyncGenerator[Step]:
    """Run a scenario in `target`, a copy of the cluster `parent`; yield each finished step.

    The scenario blocks, and its calls need this event loop, so it runs in a thread of its own.
    """

    async def settled(timeout_s: float, *, ignore_blocked: bool = False) -> None:
        await target.settle()

    def all_steps(cluster: Any) -> Iterator[Step]:
        pyb = cluster.in_namespace(target.namespace)
        result = scenario(pyb)
        if inspect.isgenerator(result):
            for name in result:
                line = result.gi_frame.f_lineno if result.gi_frame else 0
                yield Step(str(name or f"up to line {line}"), "next(steps)")
        yield last_step

    # A `Cluster` accepts calls only while its `life` task runs.
    is_over = asyncio.Event()

    async def wait_until_over() -> None:
        await is_over.wait()

    with temporary_directory(parent=parent.directory) as directory:
        spec = target.spec
        life = asyncio.ensure_future(wait_until_over())
        # The scenario needs a `Cluster` for the copy. Importing that class would be circular.
        cluster = type(parent)(spec.kubeconfig, directory, parent._background, spec=spec, life=life)
        # This connection waits longer than a webhook may take.
        cluster._access = Access(target.connection)
        # Settling must also wait for the operator of this run, which only `target` knows.
        cluster.settled = settled
        steps = all_steps(cluster)
        thread = ThreadPoolExecutor(1, "scenario")
        try:
            while True:
                next_step = asyncio.wrap_future(thread.submit(next, steps, None))
                # Unlike `await`, `wait` does not raise the step's error, which may be a
                # BaseException, as pytest's are.
                try:
                    await asyncio.wait((next_step,))
                finally:
                    next_step.cancel()
                if (error := next_step.exception()) is not None:
                    raise ExploreError(_describe_failure(error, scenario)) from error
                step = next_step.result()
                if step is None:  # the scenario has no more steps
                    return
                yield step
        finally:
            is_over.set()  # ends a call in progress; later ones raise ClusterError
            thread.shutdown(wait=False)
            await life
            await cluster._close()


def _describe_failure(error: BaseException, scenario: object) -> str:
    """Describe an exception with the line of the scenario that raised it."""
    frames = traceback.walk_tb(error.__traceback__)
    code = getattr(scenario, "__code__", None)
    where = "".join(f" in line {line}" for frame, line in frames if frame.f_code is code)
    return f"the scenario fails{where}: {type(error).__name__}: {error}"
