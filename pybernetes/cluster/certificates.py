"""The certificates and the kubeconfig of a cluster: made when missing or due for renewal.

A process of its own makes them, while the supervisor loads the services: keys have no business in
the memory that node agents are forked from. A note says for which cluster, and until when, what is
there is good, so that most starts need not read it.
"""

import fcntl
import hashlib
import os
import sys
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import orjson

from pybernetes.component.clock import SystemClock
from pybernetes.component.files import replace_file

from . import forks
from .plan import AUTHORITIES, SIGNING_KEY, certificates
from .spec import LOOPBACK, ClusterError, ClusterSpec

NOTE = "checked.json"


def prepare(spec: ClusterSpec, *, is_running: bool = False) -> Callable[[], None]:
    """Begin to make what is missing; return a function that waits until all is there.

    That function raises ClusterError when it could not be made.
    """
    if _is_good(spec):
        return lambda: None
    making = [forks.fork(lambda: make(spec, is_running=is_running))]

    def wait() -> None:
        while making:
            if forks.wait(making.pop()) != 0:
                raise ClusterError(
                    f"the certificates in {spec.pki} could not be made; the reason is printed above"
                    f" or in {spec.logs / 'supervisor.log'}"
                )

    return wait


def make(spec: ClusterSpec, *, is_running: bool) -> int:
    """Issue what is missing or due, in a fork; return its exit code.

    A running cluster keeps its keys and CAs, so its services never read files that do not match.
    """
    try:
        fcntl.flock(os.open(spec.pki, os.O_RDONLY), fcntl.LOCK_EX)  # until this process exits
        require_cas(spec, is_running=is_running)
        _make(spec, is_running=is_running)
    except (OSError, ValueError, ClusterError) as error:
        print(f"pybernetes: cannot issue certificates: {error}", file=sys.stderr)
        return 1
    return 0


def require_cas(spec: ClusterSpec, *, is_running: bool) -> None:
    """Raise ClusterError where a new CA would silently replace one that clients trust."""
    for directory in AUTHORITIES:
        cert, key = spec.pki / directory / "ca.crt", spec.pki / directory / "ca.key"
        if (is_running or cert.exists()) and not (cert.exists() and key.exists()):
            raise ClusterError(
                f"{key if cert.exists() else cert} is missing: restore it, or replace the CAs as"
                " docs/security.md describes"
            )


def _make(spec: ClusterSpec, *, is_running: bool) -> None:
    from . import kubeconfig
    from .pki import issue, make_ca, make_signing_key, renewed_from

    since, ends = SystemClock().now(), []
    lifetime = timedelta(seconds=spec.certificate_lifetime_s)
    for each in certificates(spec):
        directory_of_ca = spec.pki / each.authority
        files = issue(
            make_ca(directory_of_ca, name=AUTHORITIES[each.authority]),
            each.user,
            each.groups,
            each.hosts,
            directory_of_ca,
            file_name=each.file_name,
            lifetime=lifetime,
            keep_key=is_running,
        )
        ends.append(renewed_from(files.cert, lifetime))
    if is_running:
        kubeconfig.renew(spec)
    else:
        make_signing_key(spec.pki / SIGNING_KEY)
        kubeconfig.write(spec)
    times = {"since": since.timestamp(), "until": min(ends).timestamp()}
    note = {"wanted": _wanted(spec), "files": _files(spec), **times}
    replace_file(spec.pki / NOTE, orjson.dumps(note))


def good_between(spec: ClusterSpec) -> tuple[float, float]:
    """Return the Unix times between which no certificate needs renewal; zeros if unknown."""
    note = _note(spec)
    return note.get("since", 0.0), note.get("until", 0.0)


def _note(spec: ClusterSpec) -> dict[str, Any]:
    try:
        return dict(orjson.loads((spec.pki / NOTE).read_bytes()))
    except (OSError, ValueError, TypeError):
        return {}


def _wanted(spec: ClusterSpec) -> str:
    shape = (certificates(spec), AUTHORITIES, spec.name, _server(spec), str(spec.data_dir))
    text = repr(shape) + spec.certificate_lifetime
    return hashlib.sha256(text.encode()).hexdigest()


def _server(spec: ClusterSpec) -> int | str:
    """Return what kubeconfigs say of the API; as earlier versions did where it is the usual."""
    is_usual = spec.api_address == LOOPBACK
    return spec.api_port if is_usual else f"{spec.api_address}:{spec.api_port}"


def _files(spec: ClusterSpec) -> list[list[int | str]]:
    """Return what changes when somebody touches a certificate, a key or the kubeconfig."""
    found = [each for each in sorted(spec.pki.rglob("*")) if each.suffix in (".crt", ".key")]
    return [_state(each) for each in (spec.kubeconfig, *found)]


def _state(file: Path) -> list[int | str]:
    stat = file.stat()
    return [str(file), stat.st_ino, stat.st_size, stat.st_mtime_ns]


def _is_good(spec: ClusterSpec) -> bool:
    try:
        files = _files(spec)
    except FileNotFoundError:
        return False
    note, (since, until) = _note(spec), good_between(spec)
    is_current = since <= SystemClock().now().timestamp() < until
    return is_current and note["wanted"] == _wanted(spec) and note["files"] == files
