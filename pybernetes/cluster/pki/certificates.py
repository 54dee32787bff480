"""Creates a cluster's certificates and kubeconfig when missing or due for renewal.

A separate process creates them while the supervisor imports the services, so that no private key is
in the memory that node agents are forked from. checked.json records for which spec and until when
the files are valid, so that most starts need not parse them.
"""

import fcntl
import hashlib
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import orjson

from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists

from .. import forks
from ..spec import ClusterError, ClusterSpec
from .layout import CA_NAMES, ROTATION, SIGNING_KEY
from .subjects import certificates

CHECK_FILE = "checked.json"
ADMIN = "admin"
"""File name of the admin's certificate and key."""


class Issuing:
    """A child process that issues missing certificates: the services' first, then the admin's.

    The admin's RSA key is slow to generate, so services start without waiting for it. No child is
    forked if the files are up to date, or on a worker machine, which has no CA keys.
    """

    def __init__(self, spec: ClusterSpec, *, is_running: bool = False) -> None:
        self._spec = spec
        self._pid = 0  # 0 while there is no child to wait for
        self._pipe: int | None = None
        """The child writes one byte to this pipe once the services have their certificates."""
        if spec.worker or _last_check_holds(spec):
            return
        self._pipe, write_end = os.pipe()

        def notify_parent() -> None:
            os.write(write_end, b".")

        self._pid = forks.fork(
            lambda: make(spec, is_running=is_running, on_services_issued=notify_parent)
        )
        os.close(write_end)

    def wait_for_services(self) -> None:
        """Wait until the services have their certificates. Raises ClusterError."""
        if self._pipe is not None:
            has_failed = not os.read(self._pipe, 1)  # the child exited without writing
            os.close(self._pipe)
            self._pipe = None
            if has_failed:
                self.wait()  # raises the error that matches the child's exit code

    def wait(self) -> None:
        """Wait until the kubeconfig is written, too. Raises ClusterError."""
        self.wait_for_services()
        pid = self._pid
        self._pid = 0
        code = forks.wait(pid) if pid else 0
        if code < 0:  # killed by a signal
            raise ClusterError(f"the certificate issuer was {forks.describe_exit(code)}")
        if code:
            raise ClusterError(
                f"the certificates in {self._spec.pki} could not be created; the reason is printed"
                f" above or in {self._spec.logs / 'supervisor.log'}"
            )


def make(
    spec: ClusterSpec, *, is_running: bool, on_services_issued: Callable[[], object] = lambda: None
) -> int:
    """Issue the certificates that are missing or due. Runs in a fork, and returns its exit code.

    A running cluster keeps its private keys unless the CA has changed. `on_services_issued` is
    called once the services have their certificates.
    """
    try:
        with locked(spec):
            _issue_and_record(spec, on_services_issued, is_running=is_running)
    except (OSError, ValueError, ClusterError) as error:
        print(f"pybernetes: cannot issue certificates: {error}", file=sys.stderr)
        return 1
    return 0


def update(spec: ClusterSpec) -> None:
    """Like `make`, but for a running cluster; the caller holds the lock.

    Raises ClusterError, OSError, ValueError.
    """
    if not _last_check_holds(spec):
        _issue_and_record(spec, on_services_issued=lambda: None, is_running=True)


@contextmanager
def locked(spec: ClusterSpec) -> Iterator[None]:
    """Hold the exclusive lock of pki/. Blocks. Raises OSError."""
    descriptor = os.open(spec.pki, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def require_cas(spec: ClusterSpec, *, is_running: bool) -> None:
    """Raise ClusterError if a CA that clients may already trust has lost a file.

    Issuing certificates would otherwise silently create a new CA in its place.
    """
    if spec.worker:
        return
    for directory in CA_NAMES:
        cert = spec.pki / directory / "ca.crt"
        key = spec.pki / directory / "ca.key"
        must_exist = is_running or exists(cert)
        if must_exist and not (exists(cert) and exists(key)):
            raise _lost(key if exists(cert) else cert)


def replace_deleted(spec: ClusterSpec) -> None:
    """Reissue the certificates and the kubeconfig that a running cluster has lost.

    Raises ClusterError if it has lost a CA or the signing key.
    """
    if spec.worker:
        return
    _require_directory(spec)
    recorded = [Path(path) for path, *_ in _last_check(spec).get("files", ())]
    if all(exists(path) for path in recorded):
        return
    with locked(spec):  # waits for a supervisor that is still issuing
        require_cas(spec, is_running=True)
        if not exists(spec.pki / SIGNING_KEY):
            raise _lost(spec.pki / SIGNING_KEY)
    Issuing(spec, is_running=True).wait()


def _require_directory(spec: ClusterSpec) -> None:
    """Raise ClusterError if pki/ has been deleted, since writing a key would create it again."""
    if not exists(spec.pki):
        raise _lost(spec.pki)


def _lost(path: Path) -> ClusterError:
    return ClusterError(
        f"{path} is missing: restore it, or replace the CAs as docs/security.md describes. To start"
        " with an empty cluster, run `pybernetes down --purge` first"
    )


def _issue_and_record(
    spec: ClusterSpec, on_services_issued: Callable[[], object], *, is_running: bool
) -> None:
    """Issue the certificates, and write checked.json.

    If a key rotation has saved new CA or key files, `installing` first writes them to pki/.
    """
    from . import rotation_state

    since = SystemClock().now()
    with rotation_state.installing(spec):
        require_cas(spec, is_running=is_running)
        until = _issue(spec, on_services_issued, is_running=is_running)
    times = {"since": since.timestamp(), "until": until.timestamp()}
    check = {"wanted": _spec_digest(spec), "files": _file_stats(spec), **times}
    replace_file(spec.pki / CHECK_FILE, orjson.dumps(check))


def _issue(
    spec: ClusterSpec, on_services_issued: Callable[[], object], *, is_running: bool
) -> datetime:
    """Issue the certificates and write the kubeconfig; return when the first renewal is due."""
    from .issuer import issue, make_ca, make_signing_key, renewal_time

    renewals = []
    lifetime = timedelta(seconds=spec.certificate_lifetime_s)
    if not is_running:
        _require_directory(spec)
        make_signing_key(spec.pki / SIGNING_KEY)
    admin_last = sorted(certificates(spec), key=lambda subject: subject.file_name == ADMIN)
    for subject in admin_last:
        if subject.file_name == ADMIN:
            on_services_issued()
        _require_directory(spec)
        directory_of_ca = spec.pki / subject.authority
        files = issue(
            make_ca(directory_of_ca, name=CA_NAMES[subject.authority]),
            subject.user,
            subject.groups,
            subject.hosts,
            directory_of_ca,
            file_name=subject.file_name,
            lifetime=lifetime,
            keep_key=is_running,
            is_rsa=subject.file_name == ADMIN,
        )
        renewals.append(renewal_time(files.cert, lifetime))
    from .. import kubeconfig  # loads YAML, which the services need not wait for

    if is_running:
        kubeconfig.renew(spec)
    else:
        kubeconfig.write(spec)
    return min(renewals)


def valid_between(spec: ClusterSpec) -> tuple[float, float]:
    """Return the Unix times between which no certificate needs renewal; zeros if unknown."""
    check = _last_check(spec)
    return check.get("since", 0.0), check.get("until", 0.0)


def _last_check(spec: ClusterSpec) -> dict[str, Any]:
    try:
        return dict(orjson.loads((spec.pki / CHECK_FILE).read_bytes()))
    except OSError, ValueError, TypeError:
        return {}


def _spec_digest(spec: ClusterSpec) -> str:
    inputs = (
        certificates(spec),
        CA_NAMES,
        spec.name,
        spec.api_address,
        spec.api_port,
        str(spec.data_dir),
    )
    text = repr(inputs) + spec.certificate_lifetime + spec.context
    return hashlib.sha256(text.encode()).hexdigest()


def _file_stats(spec: ClusterSpec) -> list[list[int | str]]:
    """Return the stat data of the certificates, keys and kubeconfig, to detect changes."""
    all_paths = sorted(spec.pki.rglob("*"))
    pki_files = [
        path for path in all_paths if path.suffix in (".crt", ".key") or path.name == ROTATION
    ]
    return [_stat_of(file) for file in (spec.kubeconfig, *pki_files)]


def _stat_of(file: Path) -> list[int | str]:
    stat = file.stat()
    return [str(file), stat.st_ino, stat.st_size, stat.st_mtime_ns]


def _last_check_holds(spec: ClusterSpec) -> bool:
    """Return whether checked.json still holds: for this spec, these files and this time."""
    try:
        files = _file_stats(spec)
    except FileNotFoundError:
        return False
    check = _last_check(spec)
    since, until = valid_between(spec)
    is_within_validity = since <= SystemClock().now().timestamp() < until
    return is_within_validity and check["wanted"] == _spec_digest(spec) and check["files"] == files
