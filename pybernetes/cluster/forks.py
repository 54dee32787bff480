"""Forked processes that run one function and exit.

On macOS, system libraries may crash in a forked child, for example when it resolves a host name
(see the documentation of `os.fork`). On macOS, `run_as` therefore replaces the child with a new
interpreter, which runs this module as `__main__`.
"""

import os
import signal
import sys
from collections.abc import Callable
from typing import Any, NoReturn

from pybernetes import own_process
from pybernetes.component import crashes
from pybernetes.linux import IS_LINUX

from .errors import ClusterError

TOO_MANY = "cannot fork: too many processes; see `ulimit -u`"
"""The message for a BlockingIOError from `fork`."""
VARIABLE = "PYBERNETES_FORK"
"""The environment variable that carries the pickled function to the new interpreter."""


def fork(main: Callable[[], int]) -> int:
    """Run `main` in a forked child, which exits with its result; return the child's pid.

    The child never returns to the caller. The caller must have one thread and no event loop.
    """
    sys.stdout.flush()
    # Python ignores a KeyboardInterrupt in a fork hook, such as that of `logging`.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])

    def run_child() -> int:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return main()

    try:
        pid = os.fork()
        if pid == 0:
            _run_and_exit(run_child)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    return pid


def _run_and_exit(main: Callable[[], int]) -> NoReturn:
    code = 1
    try:
        code = main()
    except SystemExit as error:
        code = error.code if isinstance(error.code, int) else 1
    except KeyboardInterrupt:
        code = 128 + signal.SIGINT
    except BaseException as error:
        sys.excepthook(*sys.exc_info())
        if isinstance(error, Exception):
            crashes.report(os.path.basename(sys.argv[0]), error)
    finally:
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        finally:
            os._exit(code)


def wait(pid: int) -> int:
    """Wait for a child to exit; return its exit code, or the negated signal that killed it."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def check_in_fork(check: Callable[[], None]) -> None:
    """Run `check` in a forked child, and raise its ClusterError here.

    A check may start grpcio's threads, after which this process could no longer fork services.
    """
    if not IS_LINUX:  # services start in new interpreters
        check()
        return
    read_end, write_end = os.pipe()

    def main() -> int:
        try:
            check()
        except (ClusterError, OSError, KeyboardInterrupt) as error:
            os.write(write_end, str(error).encode())
            return 1
        return 0

    with open(read_end, "rb") as pipe:
        try:
            pid = fork(main)
        finally:
            os.close(write_end)
        message = pipe.read().decode()
    if code := wait(pid):
        raise ClusterError(message or f"a check failed: {describe_exit(code)}")


def describe_exit(code: int) -> str:
    """Return an exit code or a negated signal in words, such as `killed by SIGSEGV`."""
    if code >= 0:
        return f"exited with {code}"
    # Most real-time signals have no name.
    names = {member.value: member.name for member in signal.Signals}
    return f"killed by {names.get(-code, f'signal {-code}')}"


class Descriptor(int):
    """A file descriptor that stays open across the exec in `run_as`.

    Pickling makes it inheritable, and unpickling undoes that.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        os.set_inheritable(self, True)
        return _inherited, (int(self),)


def _inherited(descriptor: int) -> Descriptor:
    os.set_inheritable(descriptor, False)
    return Descriptor(descriptor)


def run_as(title: str, main: Callable[[], int]) -> int:
    """In a fork, call `main`; on macOS, in a new interpreter whose command line ends with `title`.

    `main` must be picklable. It may hold sockets, which are passed as inherited descriptors.
    """
    if IS_LINUX:
        return main()
    import copyreg
    import pickle
    import socket

    def reduce_socket(sock: socket.socket) -> tuple[Any, ...]:
        return socket.socket, (sock.family, sock.type, 0, Descriptor(sock.fileno()))

    copyreg.pickle(socket.socket, reduce_socket)
    # `crashes.links` are the paths to which crash reports go; the new interpreter needs them too.
    state = pickle.dumps((crashes.links, main)).hex()
    os.execve(
        sys.executable, (*own_process.command(__name__), title), os.environ | {VARIABLE: state}
    )


def _resume() -> int:
    """In the new interpreter, call the function that `run_as` has pickled."""
    import pickle

    links, main = pickle.loads(bytes.fromhex(os.environ.pop(VARIABLE)))
    crashes.links += links
    return int(main())


if __name__ == "__main__":
    _run_and_exit(_resume)
