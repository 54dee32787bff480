"""A program that runs a command, and kills all its descendants when it or our parent exits.

The parent keeps standard input open for as long as it lives, and closes it to have everything
killed. Standard output gets two lines: the command's pid, which is also its process group (or why
it cannot start), and its exit code. The command writes to standard error.

It starts for each run of an operator, so it imports little, and nothing of Pybernetes.
"""

import _thread
import os
import sys

PR_SET_CHILD_SUBREAPER = 36
# The signal module takes longer to import than Python takes to start.
SIGKILL = 9
SIGPIPE = 13
STDIN = 0
STDOUT = 1
STDERR = 2


def threads(pid: int) -> list[str]:
    """Return the /proc directories of a process's threads; none if it is gone."""
    try:
        return [f"/proc/{pid}/task/{thread_id}" for thread_id in os.listdir(f"/proc/{pid}/task")]
    except FileNotFoundError, ProcessLookupError:
        return []


def read(path: str) -> bytes:
    """Return a file of /proc; nothing if its thread is gone."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.readall()
    except FileNotFoundError, ProcessLookupError:
        return b""


def children(thread: str) -> list[int]:
    """Return the processes that a thread has started or adopted."""
    return [int(pid) for pid in read(f"{thread}/children").split()]


def send(pid: int, number: int) -> None:
    """Signal a process, or with a negative pid a group, unless it is gone."""
    try:  # noqa: SIM105 (contextlib is slow to import)
        os.kill(pid, number)
    except ProcessLookupError, PermissionError:  # macOS refuses a group of zombies
        pass


def _kill_when_orphaned(pid: int) -> None:
    os.read(STDIN, 1)  # returns when the parent closes the pipe, or dies
    send(-pid, SIGKILL)


def report(line: object) -> None:
    """Send a line to the parent."""
    try:  # noqa: SIM105
        os.write(STDOUT, f"{line}\n".encode())
    except BrokenPipeError:
        pass  # the parent is dead, and the command must still be killed


def main(command: list[str]) -> None:
    """Run the command until it and its descendants are gone."""
    if sys.platform == "linux":  # adopt the descendants that leave the process group
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    files = [
        (os.POSIX_SPAWN_OPEN, STDIN, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_DUP2, STDERR, STDOUT),
    ]
    try:
        pid = os.posix_spawnp(
            command[0], command, os.environ, file_actions=files, setpgroup=0, setsigdef=[SIGPIPE]
        )
    except OSError as error:
        report(error.strerror)
        return
    report(pid)
    _thread.start_new_thread(_kill_when_orphaned, (pid,))
    while True:
        exited_pid, status = os.wait()  # this also reaps adopted descendants
        if exited_pid == pid:
            break
    send(-pid, SIGKILL)
    while orphans := [child for thread in threads(os.getpid()) for child in children(thread)]:
        for orphan in orphans:
            send(orphan, SIGKILL)
        os.wait()
    report(os.waitstatus_to_exitcode(status))


if __name__ == "__main__":
    main(sys.argv[1:])
