"""The program of the API server's workers 2 to N, which the first worker starts (`pool.py`).

Its arguments are the worker's number and the first worker's code version. It reads its settings and
the numbers of its inherited sockets from standard input.
"""

import asyncio
import os
import pickle
import socket
import sys
from contextlib import AsyncExitStack
from functools import partial

from pybernetes.component import code_version, crashes
from pybernetes.component.run import Service, run_with
from pybernetes.linux import activation
from pybernetes.linux.prctl import die_with_parent

from .. import app
from ..config import Config
from ..storage.cache import Caches
from ..storage.coordination import CoordinatedWorker
from . import sockets
from .pool import Setup


def main() -> int:
    """Run until SIGTERM, or until the first worker exits; return the exit code."""
    die_with_parent()
    # Checked after all imports, because the package may have been upgraded during them.
    if any(version != code_version.installed() for version in sys.argv[2:]):
        sys.stderr.write("this worker has loaded another version of the package than the first\n")
        return 1
    setup: Setup = pickle.load(sys.stdin.buffer)
    # Report a crash to the same places as the first worker does.
    crashes.links.extend(setup.crash_links)
    control = socket.socket(fileno=setup.control)
    control.setblocking(False)
    inboxes: dict[str, socket.socket] = {
        address: sockets.Inbox(descriptor, address, closed_eventfd=setup.closed)
        for address, descriptor in setup.inboxes.items()
    }
    # As in systemd's socket activation, the server accepts from these sockets instead of binding
    # its own, and sends its state to the first worker.
    activation.activate(activation.Activation(inboxes, partial(sockets.notify, control)))
    program = f"pybernetes-apiserver-worker-{setup.number}"
    return run_with(program, setup.config, partial(_start, setup.number, control))


async def _start(
    number: int,
    control: socket.socket,
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
) -> Service:
    """Start the API server, which calls `join` to link its watch caches to the other workers."""

    def join(caches: Caches) -> CoordinatedWorker:
        # A question for all workers goes through the first worker, which waits for the others. So
        # this worker waits twice as long.
        ask_all = partial(sockets.ask, control, timeout_s=2 * sockets.ANSWER_TIMEOUT_S)
        worker = CoordinatedWorker(caches, number, ask_all)
        tasks.create_task(_answer(control, worker), name="answers")
        return worker

    return await app.start(config, tasks, resources, join)


async def _answer(control: socket.socket, worker: CoordinatedWorker) -> None:
    """Answer the first worker's questions, and stop this process when that one exits."""
    # Any other message is a worker's state, which this worker ignores.
    await sockets.listen(control, worker.answer, on_state=lambda _: None)
    raise crashes.Fatal("the first worker has exited")


if __name__ == "__main__":
    os._exit(main())  # freeing the caches would delay the shutdown
