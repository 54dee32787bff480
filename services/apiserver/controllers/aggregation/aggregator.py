"""Runs the APIService controllers. Code for extension API servers is loaded on demand."""

import asyncio

from .parts import Parts


async def run(parts: Parts) -> None:
    """Maintain the APIServices of the groups that this server itself serves, until cancelled.

    The controllers for extension API servers start only once an APIService points to such a server;
    `parts.local` then sets its event `has_remote`.
    """
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(parts.local.run(), name="local-apiservices")
        await parts.local.has_remote.wait()
        from .extension_servers import ExtensionServers

        await ExtensionServers(parts).run()
