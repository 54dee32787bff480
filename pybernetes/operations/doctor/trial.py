"""Starts one pod in a temporary cluster, for `pybernetes doctor` when no cluster is running.

The trial runs in a child process with a session of its own, so it also finishes and cleans up if
doctor is interrupted or killed. If that child is killed too, its cluster stops, and the next trial
deletes the files. A trial holds a lock on its directory, which tells it from an abandoned one.
"""

import asyncio
import fcntl
import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from pybernetes.client.kubeconfig import KubeconfigError
from pybernetes.cluster import data_dirs, forks, hints, ports
from pybernetes.cluster.settings import format_flags
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.engine.images import location
from pybernetes.linux.removal import remove_tree
from pybernetes.machinery.errors import ApiError
from pybernetes.services.nodeagent.host import private_dirs
from pybernetes.services.nodeagent.runtime.choice import recorded_runtime

from ..faults import service_faults
from .checks import ERROR, OK, WARNING, Check
from .pods import ASK_WHY, SHOW_STATUS, PodError, run_one_pod

PREFIX: Final = ".pybernetes-doctor-"
DATA_DIR: Final = "cluster"
"""The cluster's data directory, inside the trial's directory."""
USE_OWN_CLUSTER: Final = "pybernetes up && pybernetes doctor"
"""The advice if there is no better one: test again in a cluster that stays, with its logs."""


def check_pod(spec: ClusterSpec | None) -> Check:
    """Check that a pod starts, with the settings of a stopped cluster or else the defaults."""
    if spec and (not spec.nodes or spec.runtime == "fake"):
        return Check("pod", WARNING, "not tested: no node runs containers")
    if spec and spec.runtime == "cri":
        message = "not tested: a second cluster would share this one's CRI runtime"
        return Check("pod", WARNING, message, USE_OWN_CLUSTER)
    read_end, write_end = os.pipe()
    with open(read_end) as pipe:
        try:
            pid = forks.fork(partial(_run_detached, spec, write_end))
        except BlockingIOError:
            return Check("pod", ERROR, forks.TOO_MANY)
        finally:
            os.close(write_end)
        result = pipe.read()
    if code := forks.wait(pid):
        return Check("pod", ERROR, f"the test did not finish: {forks.describe_exit(code)}")
    return Check(*json.loads(result))


def _run_detached(spec: ClusterSpec | None, result_pipe: int) -> int:
    """Run the trial, and write its check to a pipe as JSON."""
    os.setsid()
    check = None
    try:
        with _temporary_data_dir(_choose_parent(spec)) as data_dir:
            _keep_files_in(data_dir.parent)
            check = _start_pod(data_dir, _settings_like(spec))
    except (ClusterError, OSError) as error:
        cause = _one_line(str(error))
        if check is None:
            check = Check("pod", ERROR, f"cannot create a temporary cluster: {cause}")
        else:
            message = f"{check.message}; cannot delete the cluster in {data_dir}: {cause}"
            check = check._replace(status=ERROR, message=message)
    with suppress(BrokenPipeError):  # doctor has gone
        os.write(result_pipe, json.dumps(check).encode())
    return 0


def _keep_files_in(directory: Path) -> None:
    """Keep this process's clusters from creating files in the user's home."""
    if not os.environ.get(location.VARIABLE):
        os.environ[location.VARIABLE] = location.PRIVATE
    # If there are other clusters, the user's registry must hide this one from their pods.
    if not private_dirs.registered_directories():
        os.environ["XDG_STATE_HOME"] = str(directory / "state")


def _start_pod(data_dir: Path, settings: dict[str, Any]) -> Check:
    # The usual ports are left to a cluster that the user starts meanwhile.
    flags = format_flags({**settings, "api_port": ports.free_port(), "ingress": "off"})
    try:
        service_faults.run("up", f"--data-dir={data_dir}", f"--owner={os.getpid()}", *flags)
        spec = load(data_dir)
        assert spec is not None  # created by `up`
        asyncio.run(run_one_pod(spec))
    except PodError as error:
        message, fix = error.args
        if fix in (ASK_WHY, SHOW_STATUS):  # these need the cluster
            fix = USE_OWN_CLUSTER
        return Check("pod", ERROR, message, fix)
    except (ApiError, KubeconfigError, ClusterError) as error:
        # The cluster is about to be deleted, so neither its flag nor its logs are of any use.
        cause, _, _ = str(error).partition(f"\nLog: {data_dir}")
        cause = cause.replace(f" {hints.flag_for(data_dir)}", "")
        message = f"a temporary cluster failed: {_one_line(cause)}"
        return Check("pod", ERROR, message, USE_OWN_CLUSTER)
    return Check("pod", OK, "a pod started in a temporary cluster")


def _one_line(message: str) -> str:
    return " ".join(message.removeprefix("pybernetes: ").split())


def _settings_like(spec: ClusterSpec | None) -> dict[str, Any]:
    """Return the settings of a cluster that decide how its pods start."""
    if spec is None:
        return {}
    recorded = recorded_runtime(spec.image_store) if spec.runtime == "auto" else None
    return {
        "runtime": recorded.runtime if recorded else spec.runtime,
        "images": spec.images,
        "rootless_network": spec.rootless_network,
        "strict": spec.strict,
    }


def _choose_parent(spec: ClusterSpec | None) -> Path:
    """Return a directory beside the user's cluster: whether pods start depends on the disk."""
    with suppress(ClusterError):  # the user has no home directory
        data_dir = spec.data_dir if spec else data_dirs.home()
        parent = next(filter(os.path.isdir, data_dir.parents), data_dir)
        if os.access(parent, os.W_OK):
            return parent
    return Path(tempfile.gettempdir())


@contextmanager
def _temporary_data_dir(parent: Path) -> Iterator[Path]:
    """Yield the path for a new cluster, and delete that cluster afterwards."""
    for data_dir in parent.glob(f"{PREFIX}*/{DATA_DIR}"):
        # Leave a trial alone if it is running, has just ended, or is another user's.
        with suppress(BlockingIOError, FileNotFoundError, PermissionError):
            _delete_if_abandoned(data_dir.parent)
    directory = Path(tempfile.mkdtemp(prefix=PREFIX, dir=parent))
    with _locked(directory):
        try:
            (directory / DATA_DIR).mkdir()  # from here on, other trials look at the lock
            yield directory / DATA_DIR
        finally:
            _delete(directory)


def _delete_if_abandoned(directory: Path) -> None:
    if not directory.is_symlink() and directory.lstat().st_uid == os.geteuid():
        with _locked(directory):
            _delete(directory)


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Raises BlockingIOError if another process has the lock."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


def _delete(directory: Path) -> None:
    data_dir = directory / DATA_DIR
    service_faults.run("down", "--purge", f"--data-dir={data_dir}")
    remove_tree(directory)
