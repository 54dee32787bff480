"""Starts the API server's first process.

With `--workers`, it starts the others (`pool.py`).
"""

import asyncio
from contextlib import AsyncExitStack

from pybernetes.component.run import Service

from .. import app
from ..config import Config
from ..storage.cache import Caches
from ..storage.coordination import Worker
from .upgrades import may_start_workers


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    def create_worker(caches: Caches) -> Worker:
        # No workers are started if the installed package has changed since this process began,
        # because they would run other code.
        if config.workers == 1 or not may_start_workers():
            return Worker(caches)
        from .pool import FirstWorker

        return FirstWorker(config, caches, tasks)

    return await app.start(config, tasks, resources, create_worker)
