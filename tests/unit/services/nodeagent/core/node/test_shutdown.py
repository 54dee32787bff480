"""The order in which pods terminate on graceful node shutdown."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.node.settings import settings_of
from pybernetes.services.nodeagent.core.node.shutdown import Period, groups, periods
from pybernetes.services.nodeagent.node.shutdown import is_host_shutting_down


def periods_of(**fields: Any) -> tuple[Period, ...]:
    head = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
    return periods(settings_of(head | fields)[0])


def pods(**priorities: int) -> list[Pod]:
    return [
        msgspec.convert({"metadata": {"name": name}, "spec": {"priority": priority}}, Pod)
        for name, priority in priorities.items()
    ]


def test_critical_pods_terminate_last() -> None:
    configured = periods_of(shutdownGracePeriod="30s", shutdownGracePeriodCriticalPods="10s")
    assert configured == (Period(0, 20), Period(2_000_000_000, 10))
    shutdown_groups = groups(configured, pods(dns=2_000_000_000, web=0, batch=-10, api=1000))
    assert [
        (each.seconds, [pod.metadata.name for pod in each.pods]) for each in shutdown_groups
    ] == [
        (20, ["web", "batch", "api"]),
        (10, ["dns"]),
    ]


def test_grace_periods_can_be_set_by_pod_priority() -> None:
    values = [(1000, 5), (0, 60), (10_000, 10)]
    names = ("priority", "shutdownGracePeriodSeconds")
    entries = [dict(zip(names, each, strict=True)) for each in values]
    configured = periods_of(shutdownGracePeriodByPodPriority=entries)
    shutdown_groups = groups(configured, pods(high=99_999, middle=9_999, edge=10_000))
    assert [
        (each.seconds, [pod.metadata.name for pod in each.pods]) for each in shutdown_groups
    ] == [
        (5, ["middle"]),
        (10, ["high", "edge"]),
    ]


def test_graceful_shutdown_is_disabled_by_default() -> None:
    assert periods_of() == ()


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"shutdownGracePeriod": "1s", "shutdownGracePeriodCriticalPods": "2s"}, "CriticalPods: m"),
        ({"shutdownGracePeriod": "100ms"}, "shutdownGracePeriod: must be either zero"),
        (
            {
                "shutdownGracePeriod": "2s",
                "shutdownGracePeriodByPodPriority": [
                    {"priority": 0, "shutdownGracePeriodSeconds": 1}
                ],
            },
            "ByPodPriority: cannot be specified together with",
        ),
    ],
)
def test_invalid_grace_periods_are_rejected(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        periods_of(**fields)


@pytest.mark.parametrize(("state", "stops"), [("stopping", True), ("running", False)])
async def test_host_shutdown_is_detected_through_systemd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, stops: bool
) -> None:
    assert await is_host_shutting_down("always", tmp_path / "absent")
    assert not await is_host_shutting_down("auto", tmp_path / "absent")
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(f'#!/bin/sh\n[ "$1" = is-system-running ] && echo {state}\nexit 1\n')
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin")
    assert await is_host_shutting_down("auto", tmp_path) is stops
    assert not await is_host_shutting_down("never", tmp_path)
