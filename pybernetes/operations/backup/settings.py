"""Handles `up --backup-to`: checks the destination and saves the S3 credentials."""

import json
import os
import secrets
from collections.abc import Collection
from importlib.util import find_spec
from pathlib import Path

from pybernetes.cluster import forks
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists

from .locations import MISSING_EXTRA, S3

AWS_PREFIX = "AWS_"
AWS_FILES = {
    "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials",
    "AWS_CONFIG_FILE": "~/.aws/config",
    "AWS_CA_BUNDLE": "",
    "AWS_WEB_IDENTITY_TOKEN_FILE": "",
}
"""The variables that name files, each with its default path, if any.

They are saved as absolute paths, since $HOME and the working directory may differ after a reboot.
"""


def check(spec: ClusterSpec, explicit_fields: Collection[str]) -> None:
    """Raise ClusterError if scheduled backups cannot work.

    `explicit_fields` are the fields of `spec` that the user has set in this run of `up`. The
    destination is probed only if `backup_to` is among them, because an existing cluster must be
    able to start while its destination is unreachable.
    """
    # An explicit `--backup-to ''` is valid: it ends the schedule.
    if not spec.backup_to and "backup_to" not in explicit_fields:
        raise ClusterError("--backup-interval and --backup-keep need --backup-to")
    if spec.backup_to.startswith(S3) and find_spec("boto3") is None:
        raise ClusterError(f"--backup-to: {MISSING_EXTRA}; --backup-to '' ends the schedule")
    if "backup_to" in explicit_fields and spec.backup_to:
        if Path(spec.backup_to).is_relative_to(spec.data_dir):
            raise ClusterError(
                f"--backup-to: Invalid value: {spec.backup_to}: must be outside the data directory,"
                " which `down --purge` deletes"
            )
        if problem := _probe_in_fork(spec):
            raise ClusterError(f"--backup-to: {problem}")


def _probe_in_fork(spec: ClusterSpec) -> str:
    """Try to write, read, list and delete at the destination; return why that fails, or "".

    This runs in a fork, so that boto3 is not loaded into the process that becomes the supervisor.
    """
    read_end, write_end = os.pipe()

    def probe() -> int:
        from .destinations import PARTIAL, destination

        name = f"pybernetes-check-{secrets.token_hex(4)}{PARTIAL}"
        try:
            default_to_saved_credentials(spec)
            target = destination(spec.backup_to)
            with target.create(name):
                pass
            target.names(name)  # only to test that listing works
            is_readable = target.head(name, 1) is not None
            target.delete(name)
            if not is_readable:
                raise ClusterError(
                    f"cannot read from {spec.backup_to}, where each old backup must be checked"
                    " before it is deleted"
                )
        except ClusterError as error:
            os.write(write_end, str(error).encode())
        except OSError as error:
            os.write(write_end, f"cannot write to {spec.backup_to}: {error.strerror}".encode())
        return 0  # the child's exit code; a problem is reported through the pipe

    with open(read_end, "rb") as pipe:
        try:
            pid = forks.fork(probe)
        finally:
            os.close(write_end)
        problem = pipe.read().decode()
    return problem if forks.wait(pid) == 0 else f"cannot check {spec.backup_to}"


def save_credentials(spec: ClusterSpec) -> None:
    """Save this process's AWS_* variables for scheduled backups.

    If it has none, keep the old ones.
    """
    file = spec.backup_credentials_file
    variables = _aws_variables()
    if not spec.backup_to.startswith(S3):
        file.unlink(missing_ok=True)
    elif variables or not exists(file):
        for name, default in AWS_FILES.items():
            if path := variables.get(name, default):
                variables[name] = os.path.abspath(os.path.expanduser(path))
        replace_file(file, json.dumps(variables).encode())


def default_to_saved_credentials(spec: ClusterSpec) -> None:
    """Use the saved AWS_* variables if this process has none. Raises ClusterError."""
    if not _aws_variables():
        use_saved_credentials(spec)


def use_saved_credentials(spec: ClusterSpec) -> None:
    """Replace this process's AWS_* variables with the saved ones, if any. Raises ClusterError."""
    file = spec.backup_credentials_file
    if not exists(file):
        return
    for name in _aws_variables():
        del os.environ[name]
    try:
        os.environ.update(json.loads(file.read_bytes()))
    except ValueError, TypeError:
        raise ClusterError(f"{file} is damaged; repeat `pybernetes up --backup-to`") from None


def _aws_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if name.startswith(AWS_PREFIX)}
