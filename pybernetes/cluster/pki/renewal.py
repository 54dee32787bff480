"""Renews the certificates of a running cluster, and reports when they expire."""

import os
import signal
import time
from collections.abc import Callable, Iterable
from datetime import datetime
from pathlib import Path

from pybernetes.component.clock import SystemClock
from pybernetes.machinery import timestamps

from .. import forks
from ..spec import ClusterSpec
from . import certificates, layout, subjects

RETRY_MAX_S = 60.0
"""The retry delay after a failure, such as a full disk; at most a tenth of the lifetime."""
CA_WARNING_DAYS = 365


class Renewal:
    """Forks a process that issues certificates whenever they are due by the wall clock.

    The supervisor calls `poll` regularly. At most one fork runs at a time, and a failed one is
    retried after a delay.
    """

    def __init__(self) -> None:
        self._valid_between = (0.0, 0.0)
        """The Unix times between which no certificate needs renewal."""
        self._issuer_pid = 0
        """The pid of the running fork, or 0."""
        self._retry_at_s = 0.0

    def poll(self, spec: ClusterSpec, close_inherited: Callable[[], None]) -> None:
        """Start or reap the fork, without blocking. `close_inherited` runs first in the fork."""
        if spec.worker:  # a worker's machine agent gets certificates from the control plane
            return
        if self._issuer_pid:
            pid, status = os.waitpid(self._issuer_pid, os.WNOHANG)
            if pid == 0:  # the fork is still running
                return
            self._issuer_pid = 0
            if status == 0:
                self._retry_at_s = 0.0
        if self._is_current() or time.monotonic() < self._retry_at_s:
            return
        # The fork or another process may have renewed the certificates since the last look.
        self._valid_between = certificates.valid_between(spec)
        if self._is_current():
            return
        # Assume that the fork will fail. The delay is cleared above once it has succeeded.
        self._retry_at_s = time.monotonic() + min(RETRY_MAX_S, spec.certificate_lifetime_s / 10)

        def renew() -> int:
            close_inherited()
            return certificates.make(spec, is_running=True)

        try:
            self._issuer_pid = forks.fork(renew)
        except OSError as error:
            print(f"cannot renew certificates: cannot fork: {error.strerror}")

    def stop(self) -> None:
        """Kill the fork, if there is one. The next start finishes its work."""
        if self._issuer_pid:
            os.kill(self._issuer_pid, signal.SIGKILL)
            forks.wait(self._issuer_pid)
            self._issuer_pid = 0

    def _is_current(self) -> bool:
        since, until = self._valid_between
        return since <= SystemClock().now().timestamp() < until


def expiry(spec: ClusterSpec) -> dict[str, str]:
    """Return the earliest expiry among the certificates, and the earliest among the CAs.

    The keys are "expires" and "ca_expires". A value is a timestamp, or "" if a file is unreadable.
    """
    leaves = (
        spec.pki / certificate.authority / f"{certificate.file_name}.crt"
        for certificate in subjects.certificates(spec)
    )
    ca_directories = [""] if spec.worker else layout.CA_NAMES  # "" stands for pki/ itself
    cas = (spec.pki / directory / "ca.crt" for directory in ca_directories)
    return {"expires": _earliest_expiry(leaves), "ca_expires": _earliest_expiry(cas)}


def _earliest_expiry(files: Iterable[Path]) -> str:
    import ssl  # imported here so that it does not slow the start of every command

    from pybernetes.formats.x509 import end_of

    def expiry_of(file: Path) -> datetime:
        first_certificate = file.read_text().partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
        return end_of(ssl.PEM_cert_to_DER_cert(first_certificate))

    try:
        return timestamps.format(min(map(expiry_of, files)))
    except OSError, ValueError:
        return ""


def has_expired(expiries: dict[str, str]) -> bool:
    """Return whether any time in the result of `expiry` has passed."""
    now = SystemClock().now()
    return any(text and timestamps.parse(text) <= now for text in expiries.values())


def format_expiry(expiries: dict[str, str]) -> str:
    """Return the lines of `pybernetes status` for the result of `expiry`."""
    if not all(expiries.values()):
        return "A certificate in pki/ is missing or unreadable."
    leaf = expiries["expires"]
    ca = expiries["ca_expires"]
    now = SystemClock().now()
    lines = [f"Certificates: valid until {leaf}, renewed automatically. CA: valid until {ca}."]
    if timestamps.parse(leaf) <= now:
        advice = "check free disk space and logs/supervisor.log"
        lines = [f"Certificates: EXPIRED at {leaf}; {advice}. CA: valid until {ca}."]
    if (timestamps.parse(ca) - now).days < CA_WARNING_DAYS:
        lines.append("The CA is not renewed automatically: run `pybernetes rotate start`.")
    return "\n".join(lines)
