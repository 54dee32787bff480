"""Words the Warning events about requests that the gateway has refused or ended.

Only an Ingress has these limits, so each message names the annotation that changes its limit.
"""

from typing import Final, NamedTuple

from pybernetes.contracts.ingress_annotations import NGINX

from .model import Rule

_TIMED_OUT: Final = "BackendTimeout"


class RequestWarning(NamedTuple):
    """The content of an event."""

    owner: str
    """The `Rule.owner` whose request it was."""
    reason: str
    message: str


def body_too_large(rule: Rule) -> RequestWarning:
    """Return the warning about a request that got 413."""
    cause = f"A request got 413, because its body is larger than {rule.body_bytes_max} bytes."
    return _warning(rule, "BodyTooLarge", cause, "proxy-body-size")


def read_timeout(rule: Rule) -> RequestWarning:
    """Return the warning about a silent backend, or an idle WebSocket."""
    cause = f"A request timed out, because its backend sent nothing for {rule.read_timeout_s:g} s."
    return _warning(rule, _TIMED_OUT, cause, "proxy-read-timeout")


def send_timeout(rule: Rule) -> RequestWarning:
    """Return the warning about a backend that does not read a request's body."""
    cause = f"A request timed out, because its backend read nothing for {rule.send_timeout_s:g} s."
    return _warning(rule, _TIMED_OUT, cause, "proxy-send-timeout")


def _warning(rule: Rule, reason: str, cause: str, annotation: str) -> RequestWarning:
    fix = f"To allow more, set the annotation {NGINX}{annotation}."
    return RequestWarning(rule.owner, reason, f"{cause} {fix}")
