"""Start pybernetes-nodeagent."""

import asyncio
from contextlib import AsyncExitStack

from pybernetes.component.clock import SystemClock
from pybernetes.component.run import Service, run

from .app import start
from .config import Config
from .node.credentials import with_cluster_settings
from .node.runtimes import cleanup, power_off


def main() -> int:
    """Run until SIGTERM; return the exit code."""
    return run("pybernetes-nodeagent", Config, _start)


async def _start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Start the agent, or carry out `--cleanup` or `--stop-pods` and exit.

    `Service(once=True)` tells `run` that the work is done, so that it does not wait for SIGTERM.
    """
    # The node's kubeconfig may carry settings for all nodes. Explicit flags take precedence.
    config = with_cluster_settings(config)
    if config.cleanup:
        await cleanup(config, SystemClock())
        return Service(once=True)
    if config.stop_pods:
        await power_off(config, SystemClock())
        return Service(once=True)
    return await start(config, tasks, resources)
