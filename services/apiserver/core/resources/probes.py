"""Validation of probes and lifecycle hooks.

Source: Kubernetes pkg/apis/core/validation/validation.go (validateProbe, validateHandler,
validateLifecycle).
"""

from typing import Any

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

PROBES = ("livenessProbe", "readinessProbe", "startupProbe")

_PROBE_ACTIONS = ("exec", "httpGet", "tcpSocket", "grpc")
_HOOK_ACTIONS = ("exec", "httpGet", "tcpSocket", "sleep")
_NON_NEGATIVE_FIELDS = (
    "initialDelaySeconds",
    "timeoutSeconds",
    "periodSeconds",
    "successThreshold",
    "failureThreshold",
)
_SCHEMES = ("HTTP", "HTTPS")
_LINUX_SIGNAL_SUFFIXES = (
    "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV STKFLT "
    "STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ RTMIN RTMAX"
)
_LINUX_SIGNALS = tuple(
    sorted(
        [
            *(f"SIG{name}" for name in _LINUX_SIGNAL_SUFFIXES.split()),
            *(f"SIGRTMIN+{number}" for number in range(1, 16)),
            *(f"SIGRTMAX-{number}" for number in range(1, 15)),
        ]
    )
)


_STOP_SIGNALS_BY_OS = {"linux": _LINUX_SIGNALS, "windows": ("SIGKILL", "SIGTERM")}


def validate_probe(probe: Any, field: str, kind: str) -> Causes:
    """Validate a probe, if it is set. `kind` is one of PROBES."""
    if not isinstance(probe, dict):
        return
    yield from _validate_handler(probe, field, _PROBE_ACTIONS, sleep_s_max=None)
    for key in _NON_NEGATIVE_FIELDS:
        if (probe.get(key) or 0) < 0:
            yield from checks.at_least(f"{field}.{key}", probe[key], 0)
    grace_s = probe.get("terminationGracePeriodSeconds")
    grace_key = "terminationGracePeriodSeconds"
    if grace_s is not None and grace_s <= 0:
        yield checks.invalid(f"{field}.{grace_key}", grace_s, "must be greater than 0")
    if kind == "readinessProbe":
        if grace_s is not None:
            yield checks.invalid(
                f"{field}.{grace_key}", grace_s, "must not be set for readinessProbes"
            )
    elif probe.get("successThreshold", 1) != 1:
        yield checks.invalid(f"{field}.successThreshold", probe["successThreshold"], "must be 1")


def validate_lifecycle(
    lifecycle: Json, field: str, grace_s: int | None, operating_system: str | None
) -> Causes:
    """Validate a container's lifecycle hooks and stop signal.

    `grace_s` and `operating_system` are the pod's grace period and `os.name`, or None if unset.
    """
    for hook in ("postStart", "preStop"):
        handler = lifecycle.get(hook)
        if handler is not None:
            yield from _validate_handler(
                handler, f"{field}.{hook}", _HOOK_ACTIONS, sleep_s_max=grace_s
            )
    signal = lifecycle.get("stopSignal")
    if signal is not None:
        yield from _validate_stop_signal(signal, f"{field}.stopSignal", operating_system)


def validate_port_reference(port: Any, field: str) -> checks.CauseList:
    """Validate a port number or port name."""
    if isinstance(port, str):
        return checks.named(field, port, names.port_name_errors)
    return checks.port(field, port or 0)


def _validate_stop_signal(signal: str, field: str, operating_system: str | None) -> Causes:
    if operating_system is None:
        detail = "may not be set for containers with empty `spec.os.name`"
        yield checks.forbidden(field, detail)
        return
    supported = _STOP_SIGNALS_BY_OS.get(operating_system)
    if supported is not None and signal not in supported:
        yield checks.not_supported(field, signal, supported)


def _validate_handler(
    handler: Json, field: str, allowed_actions: tuple[str, ...], sleep_s_max: int | None
) -> Causes:
    """Require exactly one of the allowed actions, and validate it."""
    set_actions = [
        action_key for action_key in allowed_actions if handler.get(action_key) is not None
    ]
    if not set_actions:
        yield checks.required(field, "must specify a handler type")
        return
    first_key = set_actions[0]
    yield from _validate_action(first_key, handler[first_key], f"{field}.{first_key}", sleep_s_max)
    for extra_key in set_actions[1:]:
        yield checks.forbidden(f"{field}.{extra_key}", "may not specify more than 1 handler type")


def _validate_action(action_key: str, action: Json, field: str, sleep_s_max: int | None) -> Causes:
    if action_key == "exec":
        if not action.get("command"):
            yield checks.required(f"{field}.command")
    elif action_key == "sleep":
        seconds = action.get("seconds") or 0
        if sleep_s_max is not None and not 0 <= seconds <= sleep_s_max:
            detail = (
                f"must be non-negative and less than terminationGracePeriodSeconds ({sleep_s_max})"
            )
            yield checks.invalid(field, seconds, detail)
    else:
        yield from validate_port_reference(action.get("port"), f"{field}.port")
    if action_key == "httpGet":
        yield from checks.one_of(f"{field}.scheme", action.get("scheme"), _SCHEMES)
        for header in trees.list_at(action, "httpHeaders"):
            name = header.get("name") or ""
            yield from checks.named(f"{field}.httpHeaders", name, names.http_header_name_errors)
