"""Stops the pods of a node whose agent has exited, as the init system does before a reboot."""

import asyncio
from pathlib import Path
from typing import Final

from pybernetes.logs import get_logger

from ..host import processes
from ..pods import termination
from ..runtime.protocol import ContainerRuntime
from ..volumes import files

GRACE_S: Final = 10.0
"""The time between the stop signal and SIGKILL, as in `docker stop`."""

log = get_logger("shutdown")


async def stop_pods(data_dir: Path, runtime: ContainerRuntime) -> None:
    """Stop all containers at once and then their sandboxes. Their records and logs are kept."""
    running = {uid: (await runtime.inspect(uid)).running() for uid in await runtime.pods()}
    grace_s = dict.fromkeys(running, GRACE_S)
    # Record on disk that the shutdown interrupted these containers. All are marked before any gets
    # a signal, since one exit may cause another.
    for uid, runs in running.items():
        try:
            termination.mark_interrupted(files.root_of(data_dir, uid), runs)
        except OSError as error:  # without the mark, an exit with 0 would count as finished work
            log.warning("cannot record the shutdown; killing the pod", uid=uid, why=str(error))
            grace_s[uid] = 0
    async with asyncio.TaskGroup() as tasks:
        for uid, runs in running.items():
            for run in runs:
                wait_s = 0 if runtime.ignores_stop_signal(uid, run.name) else grace_s[uid]
                tasks.create_task(runtime.stop_container(uid, run.name, wait_s))
    async with asyncio.TaskGroup() as tasks:
        for uid in running:
            tasks.create_task(runtime.release_network(uid))


def frozen_processes(data_dir: Path) -> processes.Record:
    """Return the record of the processes that a node fault has frozen."""
    return processes.Record(data_dir / "paused.json")
