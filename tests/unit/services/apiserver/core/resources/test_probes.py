"""Validation of container probes, lifecycle hooks and stop signals."""

import pytest

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources.probes import (
    PROBES,
    validate_lifecycle,
    validate_probe,
)
from pybernetes.services.apiserver.core.rules import checks

EXEC = {"exec": {"command": ["true"]}}
RANGE = "must be between 1 and 65535, inclusive"
NEGATIVE = "must be greater than or equal to 0"
NO_HANDLER = "must specify a handler type"
ONE_HANDLER = "may not specify more than 1 handler type"


def errors(probe: Json, kind: str = "livenessProbe") -> list[Cause]:
    return list(validate_probe(probe, "p", kind))


@pytest.mark.parametrize(
    ("probe", "expected"),
    [
        (EXEC, []),
        ({"httpGet": {"port": 80, "path": "/", "scheme": "HTTPS"}}, []),
        ({"httpGet": {"port": "http", "httpHeaders": [{"name": "X-A", "value": "b"}]}}, []),
        ({"tcpSocket": {"port": 1}}, []),
        ({"grpc": {"port": 65535}}, []),
        ({}, [checks.required("p", NO_HANDLER)]),
        ({"exec": {}}, [checks.required("p.exec.command")]),
        (
            {"grpc": {"port": 1}, "httpGet": {"port": 0}, "exec": {"command": ["a"]}},
            [checks.forbidden("p.httpGet", ONE_HANDLER), checks.forbidden("p.grpc", ONE_HANDLER)],
        ),
        (
            {"tcpSocket": {"port": 0}, "grpc": {"port": 0}},
            [checks.invalid("p.tcpSocket.port", 0, RANGE), checks.forbidden("p.grpc", ONE_HANDLER)],
        ),
        (
            {"tcpSocket": {"port": "a--b"}},
            [checks.invalid("p.tcpSocket.port", "a--b", *names.port_name_errors("a--b"))],
        ),
        (
            {"httpGet": {"port": 70000, "scheme": "FTP", "httpHeaders": [{"name": "a b"}]}},
            [
                checks.invalid("p.httpGet.port", 70000, RANGE),
                checks.not_supported("p.httpGet.scheme", "FTP", ("HTTP", "HTTPS")),
                checks.invalid(
                    "p.httpGet.httpHeaders",
                    "a b",
                    "a valid HTTP header must consist of alphanumeric characters or '-' "
                    "(e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')",
                ),
            ],
        ),
        (
            {**EXEC, "timeoutSeconds": -1, "failureThreshold": -2, "initialDelaySeconds": -3},
            [
                checks.invalid("p.initialDelaySeconds", -3, NEGATIVE),
                checks.invalid("p.timeoutSeconds", -1, NEGATIVE),
                checks.invalid("p.failureThreshold", -2, NEGATIVE),
            ],
        ),
        (
            {**EXEC, "periodSeconds": -1, "successThreshold": -1},
            [
                checks.invalid("p.periodSeconds", -1, NEGATIVE),
                checks.invalid("p.successThreshold", -1, NEGATIVE),
                checks.invalid("p.successThreshold", -1, "must be 1"),
            ],
        ),
        ({**EXEC, "terminationGracePeriodSeconds": 1}, []),
        (
            {**EXEC, "terminationGracePeriodSeconds": 0},
            [checks.invalid("p.terminationGracePeriodSeconds", 0, "must be greater than 0")],
        ),
    ],
)
def test_probe_needs_exactly_one_valid_handler(probe: Json, expected: list[Cause]) -> None:
    assert errors(probe) == expected


@pytest.mark.parametrize("kind", PROBES)
def test_only_readiness_probe_allows_success_threshold_above_one(kind: str) -> None:
    causes = [checks.invalid("p.successThreshold", 2, "must be 1")]
    expected = [] if kind == "readinessProbe" else causes
    assert errors({**EXEC, "successThreshold": 2}, kind) == expected


@pytest.mark.parametrize("kind", PROBES)
def test_readiness_probe_forbids_termination_grace_period(kind: str) -> None:
    text = "must not be set for readinessProbes"
    causes = [checks.invalid("p.terminationGracePeriodSeconds", 3, text)]
    expected = causes if kind == "readinessProbe" else []
    assert errors({**EXEC, "terminationGracePeriodSeconds": 3}, kind) == expected


@pytest.mark.parametrize(
    ("lifecycle", "expected"),
    [
        ({"postStart": EXEC, "preStop": {"httpGet": {"port": 80}}}, []),
        ({"preStop": {"sleep": {"seconds": 0}}, "postStart": {"sleep": {"seconds": 30}}}, []),
        ({"preStop": {}}, [checks.required("l.preStop", NO_HANDLER)]),
        ({"postStart": {"grpc": {"port": 1}}}, [checks.required("l.postStart", NO_HANDLER)]),
        (
            {"preStop": {**EXEC, "sleep": {"seconds": 90}}},
            [checks.forbidden("l.preStop.sleep", ONE_HANDLER)],
        ),
        *[
            (
                {"preStop": {"sleep": {"seconds": seconds}}},
                [
                    checks.invalid(
                        "l.preStop.sleep",
                        seconds,
                        "must be non-negative and less than terminationGracePeriodSeconds (30)",
                    )
                ],
            )
            for seconds in (-1, 31)
        ],
    ],
)
def test_lifecycle_hook_needs_exactly_one_valid_handler(
    lifecycle: Json, expected: list[Cause]
) -> None:
    assert list(validate_lifecycle(lifecycle, "l", 30, None)) == expected


@pytest.mark.parametrize(
    ("signal", "system", "expected"),
    [
        ("SIGUSR1", "linux", []),
        ("SIGRTMIN+15", "linux", []),
        ("SIGKILL", "windows", []),
        ("SIGNONE", "", []),
        (
            "SIGTERM",
            None,
            [
                checks.forbidden(
                    "l.stopSignal", "may not be set for containers with empty `spec.os.name`"
                )
            ],
        ),
        (
            "SIGUSR1",
            "windows",
            [checks.not_supported("l.stopSignal", "SIGUSR1", ("SIGKILL", "SIGTERM"))],
        ),
    ],
)
def test_stop_signal_must_exist_on_the_pod_os(
    signal: str, system: str | None, expected: list[Cause]
) -> None:
    assert list(validate_lifecycle({"stopSignal": signal}, "l", 30, system)) == expected


def test_linux_supports_65_stop_signals() -> None:
    (cause,) = validate_lifecycle({"stopSignal": "SIGNONE"}, "l", 30, "linux")
    supported = cause.message.split(": supported values: ")[1].split(", ")
    assert len(supported) == 65
    assert supported == sorted(supported)
