"""Runs the APIService controllers. Code for extension API servers is loaded on demand."""

from pybernetes.tasks import TaskGroup

from .parts import Parts


async def run(parts: Parts) -> None:
    """Run until cancelled."""
    async with TaskGroup() as tasks:
        tasks.create_task(parts.local.run(), name="local-apiservices")
        await parts.local.has_remote.wait()
        from .extension_servers import ExtensionServers

        await ExtensionServers(parts).run()
