"""The user's check command of `pybernetes chaos`."""

import asyncio
from pathlib import Path

from pybernetes.linux.pids import wait_gone
from pybernetes.operations.chaos.check import OUTPUT_BYTES_MAX, Check

KUBECONFIG = Path("/cluster/kubeconfig")


async def test_a_failure_has_the_exit_code_and_the_end_of_the_output():
    run = await Check("seq 100000; echo $KUBECONFIG >&2; exit 4", 60, KUBECONFIG).run()
    assert run.error.startswith("exited with 4\n")
    assert run.error.endswith("100000\n/cluster/kubeconfig")
    assert len(run.error) < 2 * OUTPUT_BYTES_MAX


async def test_a_check_that_takes_too_long_fails():
    run = await Check("sleep 900", 0.01, KUBECONFIG).run()
    assert run.error == "no result after 0.01 s (--check-timeout)"


async def test_a_check_leaves_no_process_behind():
    run = await Check("sleep 900 & echo $!; false", 60, KUBECONFIG).run()
    assert wait_gone(int(run.error.split()[-1]), 60)


async def test_the_check_runs_once_more_after_the_recovery():
    has_recovered = asyncio.Event()
    has_recovered.set()
    runs = []
    lines = []
    await Check("false", 60, KUBECONFIG).repeat(runs, has_recovered, lines.append)
    assert [run.error for run in runs] == ["exited with 1"]
    assert lines == ["the check fails"]
