"""Reads and changes the AppArmor profile of a thread.

*Our own profile* is that of the `pybernetes` script (`apparmor.py`). It confines nothing, but has
a name. Most other profiles, such as Docker's, accept signals only from a thread without a profile.
"""

from collections.abc import Callable
from contextlib import suppress

THIS_THREAD = "thread-self"


def has_own_profile(pid: int | str = THIS_THREAD) -> bool:
    """Return whether a process runs under the profile of any installation's script."""
    label = _read_label(pid)
    return "pybernetes" in label and label.endswith(" (unconfined)")


def leave_own_profile() -> None:
    """Take this thread and its later children out of our own profile, if it has that."""
    if has_own_profile():
        _change_profile("unconfined")


def send_signal(send: Callable[..., object], *arguments: object) -> None:
    """Call a function such as `os.kill`, so that our own profile is no reason for a refusal."""
    try:
        send(*arguments)
    except PermissionError:
        if not has_own_profile():
            raise

        def send_without_profile() -> None:
            leave_own_profile()
            send(*arguments)

        # This thread keeps the profile, because its children may have to create user namespaces.
        _in_temporary_thread(send_without_profile)


def can_enter(profile: str) -> bool:
    """Return whether a profile is loaded, and could be the only one of this thread's children.

    A temporary thread tries it, because only root may read the kernel's list. Besides, the sysctl
    apparmor_restrict_unprivileged_unconfined stacks a profile on `unconfined`.
    """

    def enter() -> bool:
        _change_profile(profile)
        name, _, _mode = _read_label(THIS_THREAD).rpartition(" ")
        return name == profile

    return _in_temporary_thread(enter)


def _in_temporary_thread[T](function: Callable[[], T]) -> T:
    from concurrent.futures import ThreadPoolExecutor  # the shim does not need it

    with ThreadPoolExecutor(max_workers=1) as thread:
        return thread.submit(function).result()


def _read_label(pid: int | str) -> str:
    """Return a text such as "docker-default (enforce)"; empty if AppArmor is disabled."""
    with suppress(OSError), open(f"/proc/{pid}/attr/apparmor/current", "rb") as file:
        return file.read().decode(errors="replace").strip()
    return ""


def _change_profile(profile: str) -> None:
    """Change this thread's profile, unless the new one is not loaded or the old one forbids it."""
    path = f"/proc/{THIS_THREAD}/attr/apparmor/current"
    with suppress(FileNotFoundError, PermissionError), open(path, "wb", buffering=0) as file:
        file.write(f"changeprofile {profile}".encode())
