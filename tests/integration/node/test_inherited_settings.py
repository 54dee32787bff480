"""Nothing of the shell that started the engine reaches a container or a command in it."""

import ctypes
import os
import resource
import signal
import sys

import pytest

from pybernetes.engine.client import Engine
from pybernetes.engine.spec import PLAIN, Spec
from pybernetes.engine.stopping import stop
from pybernetes.linux.keyrings import SYS_KEYCTL

pytestmark = pytest.mark.quick


@pytest.fixture
async def run(tmp_path, monkeypatch):
    """Return a function that runs a command in a container, whose engine had an odd shell."""
    engine = Engine(tmp_path)
    monkeypatch.setenv("OF_THE_SHELL", "secret")
    stack_limits = resource.getrlimit(resource.RLIMIT_STACK)
    resource.setrlimit(resource.RLIMIT_STACK, (4 << 20, stack_limits[1]))
    umask = os.umask(0o077)
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    try:
        engine.prepare()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        os.umask(umask)
        resource.setrlimit(resource.RLIMIT_STACK, stack_limits)
    spec = Spec(PLAIN, argv=["sleep", "999"], env={"PATH": os.environ["PATH"]})
    container = await engine.create(tmp_path / "main", spec)
    await engine.start(container)

    async def run(*argv):
        session = await engine.exec(container, argv, tty=False, stdin=False)
        output = b"".join([data async for _stream, data in session.output()])
        code = await session.wait()
        await session.close()
        return code, output.decode()

    yield run
    await stop(container, 0)
    await engine.close()


async def test_umask_limits_and_signals_are_the_defaults(run):
    assert await run("sh", "-c", "umask; ulimit -s") == (0, "0022\n8192\n")
    assert await run("grep", "-cE", "^Sig(Blk|Ign):.0+$", "/proc/self/status") == (0, "2\n")


async def test_shim_lacks_the_shells_environment(run):
    assert await run("sh", "-c", "grep -c OF_THE_SHELL /proc/$PPID/environ") == (1, "0\n")


async def test_session_keyring_is_not_the_shells(run):
    get_session_keyring = (SYS_KEYCTL[os.uname().machine], 0, -3, 0)
    own = ctypes.CDLL(None).syscall(*get_session_keyring)
    if own < 0:
        pytest.skip("this host forbids keyrings")
    script = f"import ctypes; print(ctypes.CDLL(None).syscall{get_session_keyring} != {own})"
    assert await run(sys.executable, "-c", script) == (0, "True\n")


async def test_script_with_crlf_fails_with_the_message_of_runc(run, tmp_path):
    script = tmp_path / "script"
    script.write_bytes(b"#!/bin/sh\r\n")
    assert await run(str(script)) == (126, f'exec: "{script}": Permission denied\n')
    script.chmod(0o755)
    assert await run(str(script)) == (255, f"exec {script}: no such file or directory\n")
