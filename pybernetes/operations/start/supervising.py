"""Runs a prepared cluster's supervisor: in the background, under systemd, or in this process."""

import os
import socket
import sys
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from pybernetes.cluster import (
    control,
    directory_lock,
    forks,
    programs,
    run_dir,
    titles,
)
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.rpc.transports import VARIABLE as TRANSPORT_VARIABLE
from pybernetes.linux.process_title import set_process_title

from ..systemd import service as systemd

if TYPE_CHECKING:
    from ..backup.schedule import Schedule


def start_supervisor(spec: ClusterSpec, sockets: list[socket.socket], owner: int | None) -> int:
    """Start the supervisor in the background; return its pid. It inherits the `directory_lock`."""
    if (unit := systemd.find(spec.data_dir)) is not None:
        for reservation in sockets:  # the systemd service reserves them again
            reservation.close()
        return systemd.start(spec, unit)
    sockets = [control.listen(spec), *sockets]
    main = partial(_supervise_detached, spec, sockets, owner)
    try:
        pid = forks.fork(partial(forks.run_as, titles.of_supervisor(spec.data_dir), main))
    finally:  # after a KeyboardInterrupt, the fork may exist
        directory_lock.pass_on(spec.data_dir)
    for sock in sockets:  # the supervisor has inherited its own copies
        sock.close()
    return pid


def _supervise_detached(spec: ClusterSpec, sockets: list[socket.socket], owner: int | None) -> int:
    os.setsid()
    programs.write_to(spec.logs / "supervisor.log")
    os.chdir(spec.data_dir)
    if spec.privileged or os.geteuid() == 0:
        return supervise(spec, sockets, owner)
    from ..systemd import scope  # a systemd scope gives a rootless cluster its own cgroup

    return supervise(spec, sockets, owner, scope.enter(spec.data_dir))


def supervise(
    spec: ClusterSpec,
    sockets: list[socket.socket],
    owner: int | None = None,
    wait_for_scope: Callable[[], None] = lambda: None,
) -> int:
    """Run a cluster until SIGTERM; return the exit code.

    `sockets` are its control socket and the reservations from `preparation.prepare`.
    """
    # First, so that `remains` also finds the fork that issues the certificates.
    set_process_title("pybernetes", titles.of_supervisor(spec.data_dir))
    # The services inherit this variable, which selects their implementation of gRPC.
    os.environ[TRANSPORT_VARIABLE] = spec.transport
    try:
        # A forked process issues the certificates while this one imports the supervisor.
        issuing = certificates.Issuing(spec)
    except BlockingIOError:  # the limit on processes is reached
        print(f"pybernetes: {forks.TOO_MANY}", file=sys.stderr)
        return 1
    from pybernetes.cluster.supervisor import Supervisor

    wait_for_scope()  # systemd created the scope during the import
    try:
        Supervisor(spec, sockets, _new_backup_schedule).run(issuing, owner, systemd.notify_started)
    except ClusterError as error:
        print(f"pybernetes: {error}", file=sys.stderr)
        return 1
    run_dir.announce_stopped()
    return 0


def _new_backup_schedule() -> "Schedule":
    from ..backup.schedule import Schedule

    return Schedule()
