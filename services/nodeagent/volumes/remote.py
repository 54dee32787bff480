"""Network file system (NFS) volumes, mounted with the host's mount program.

Source: Kubernetes pkg/volume/nfs, staging/src/k8s.io/mount-utils (mount_linux.go).
"""

import asyncio
from pathlib import Path

from pybernetes.linux import mounting
from pybernetes.uninterrupted import finish, in_thread

from ..core.pods.environment import ConfigError
from ..core.volumes.kinds import Remote

TIMEOUT_S = 120.0


async def mount(volume: Remote, target: Path) -> Path:
    """Mount a volume if necessary and return its path. Raises ConfigError or OSError."""
    if not await in_thread(is_mounted, target):
        await finish(_mount(volume, target))
    return target


def is_mounted(target: Path) -> bool:
    """Return whether something is mounted at a path, which is created if it is missing."""
    target.mkdir(parents=True, exist_ok=True)
    return bool(mounting.below(target))


async def _mount(volume: Remote, target: Path) -> None:
    options = list(volume.options)
    if volume.read_only:
        options.append("ro")
    arguments = ["-t", volume.type]
    if options:
        arguments += ["-o", ",".join(options)]
    arguments += [volume.source, str(target)]
    status, output = await run("mount", *arguments, subject=volume.source)
    if status:
        text = f"mount failed: exit status {status}\nMounting command: mount\n"
        raise ConfigError(f"{text}Mounting arguments: {' '.join(arguments)}\nOutput: {output}")


async def run(program: str, *arguments: str, subject: str) -> tuple[int, str]:
    """Return a program's exit status and output. Raises ConfigError or OSError.

    `subject` is what the error message blames for a timeout, such as the NFS export.
    """
    process = await asyncio.create_subprocess_exec(
        program,
        *arguments,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            stdout, _ = await process.communicate()
    except TimeoutError as error:
        process.kill()
        await process.wait()
        raise ConfigError(f"{program} failed: no response from {subject}") from error
    return await process.wait(), stdout.decode(errors="replace")
