"""The steps that turn a forked process into a container's program, in their order.

A descendant of the shim calls `become_program`. That is the same for a container's first process,
an `exec`, a probe and a Dockerfile's `RUN`. They differ only in that a first process creates the
namespaces and the root, which the others join.

In a traced container, the steps make the same system calls, and the tracer answers them in place of
the kernel.

The fork server has already reset the settings of the user's shell (`inherited.py`).

Source: runc, libcontainer (standard_init_linux.go, setns_init_linux.go, finalizeNamespace).
"""

import os
import sys
from collections.abc import Callable
from typing import NoReturn

from pybernetes.linux import prctl

from ...container_user import with_home, with_resolved_user
from ...spec import Spec
from ..descriptors import Streams
from ..memory import requests as memory
from ..terminal import set_controlling_terminal
from . import cgroups, confinement, host_access, inherited, isolation, program, switch_user


def become_program(
    spec: Spec,
    *,
    open_streams: Callable[[], Streams],
    container_pid: int | None = None,
    on_confined: Callable[[], None] = lambda: None,
) -> NoReturn:
    """Set this process up, and replace it with the spec's program. Raises StartError, OSError.

    `container_pid` is the first process of the container to join; None creates the container.
    `open_streams` is called inside the container's namespaces. For a traced container,
    `on_confined` is called in its Landlock domain, before tracing starts.
    """
    # 1. Leave the shim. The cgroups come first, so that they account for all that follows.
    cgroups.join(spec, container_pid)
    os.setsid()
    inherited.reset_umask()
    memory_record = memory.prepare_process(spec, is_first=container_pid is None)

    # 2. Get the container's namespaces and files (`layout.py`), and then its streams.
    user_namespace = isolation.open_user_namespace(spec)
    if container_pid is None:
        isolation.create(spec)
    else:
        isolation.join(spec, container_pid)
    for number, descriptor in enumerate(open_streams()):  # stdin, stdout and stderr
        os.dup2(descriptor, number)
    if spec.mode.is_traced:
        from ..traced import tracer  # few hosts need it

        tracer.enter(spec, container_pid or os.getpid(), on_confined)
    elif spec.hidden and not spec.mode.has_mounts:
        spec = host_access.confine_plain(spec, is_command=container_pid is not None)
    sys.meta_path.clear()  # from here on an import would run the image's code, as root
    inherited.reset_signals()
    if spec.tty:
        set_controlling_terminal()
    memory.record_inherited(memory_record)

    # 3. Become the container's user, in its working directory.
    spec = with_home(with_resolved_user(spec))
    is_nested = switch_user.needs_nested_namespace(spec)
    # The working directory may be open only to root or, as on NFS, only to the user. So it is tried
    # before the switch of user, and if that fails, after it.
    is_in_directory = _enter_directory_as_root(spec)
    confinement.apply_before_user(spec, is_nested=is_nested)
    switch_user.switch(spec, user_namespace)
    if not is_in_directory:
        os.chdir(spec.working_dir or "/")
    prctl.die_with_parent()  # set again, because changing the user has cleared it

    # 4. Give up the remaining privileges, and run the program.
    confinement.apply_after_user(spec, is_nested=is_nested)
    path = program.find(spec.argv[0], spec.env)
    confinement.apply_last(spec)
    program.execute(path, spec.argv, spec.env)


def _enter_directory_as_root(spec: Spec) -> bool:
    """Try to enter the working directory; return whether that has succeeded."""
    # Without image layers, the directory is the host's. Entering it as root could give the
    # container's user a private directory that it may not enter itself.
    if not spec.layers:
        return False
    try:
        os.chdir(spec.working_dir or "/")
        os.getcwd()  # fails if a link in /proc has led out of the root
    except PermissionError:
        return False
    return True
