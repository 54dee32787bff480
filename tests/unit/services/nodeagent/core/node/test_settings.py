"""Parsing and validating a KubeletConfiguration."""

import re
from pathlib import Path

import pytest

from pybernetes.component.config import ConfigError
from pybernetes.contracts.waits import SHORT
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.settings import Settings, settings_of
from pybernetes.services.nodeagent.core.resources.thresholds import Amount, Threshold
from pybernetes.services.nodeagent.node.settings import read_settings, with_file_settings

HEAD = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}


def test_default_eviction_thresholds_match_the_kubelets() -> None:
    minimums = {each.signal: each.minimum for each in Settings().thresholds()}
    assert minimums["memory.available"] == Amount(100 << 20)
    assert minimums["allocatableMemory.available"] == Amount(100 << 20)
    assert minimums["nodefs.available"] == Amount(share=0.1)
    assert minimums["imagefs.inodesFree"] == Amount(share=0.05)


def test_fields_are_parsed_under_their_kubernetes_names() -> None:
    tree = {
        **HEAD,
        "maxPods": 30,
        "evictionHard": {"memory.available": "5%"},
        "evictionSoft": {"nodefs.available": "2Gi"},
        "evictionSoftGracePeriod": {"nodefs.available": "1m30s"},
        "evictionMinimumReclaim": {"nodefs.available": "1Gi"},
        "containerLogMaxSize": "1Mi",
        "imageGCHighThresholdPercent": 90,
        "imageMinimumGCAge": "5m",
        "cpuCFSQuotaPeriod": "10ms",
        "kubeReserved": {"cpu": "100m"},
        "readOnlyPort": 10255,
    }
    settings, ignored = settings_of(tree)
    assert ignored == ("readOnlyPort",)
    assert (settings.max_pods, settings.container_log_max_size) == (30, 1 << 20)
    assert (settings.image_gc_high, settings.image_gc_age_min) == (90, 300.0)
    assert settings.cpu_quota_period == 0.01
    assert settings.thresholds() == (
        Threshold("memory.available", Amount(share=0.05)),
        Threshold("nodefs.available", Amount(2 << 30), 90.0, Amount(1 << 30)),
        Threshold("allocatableMemory.available", Amount(share=0.05)),
    )


def test_thresholds_for_containerfs_are_accepted_but_have_no_effect() -> None:
    hard = {"containerfs.available": "50%", "containerfs.inodesFree": "50%"}
    assert settings_of({**HEAD, "evictionHard": hard})[0].thresholds() == ()


def test_zero_percent_disables_a_threshold() -> None:
    hard = {"nodefs.available": "0%"}
    assert settings_of({**HEAD, "evictionHard": hard})[0].thresholds() == ()
    merged, _ = settings_of({**HEAD, "evictionHard": hard, "mergeDefaultEvictionSettings": True})
    assert "memory.available" in {each.signal for each in merged.thresholds()}
    assert "nodefs.available" not in {each.signal for each in merged.thresholds()}


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"kind": "Pod"}, "kind: must be KubeletConfiguration, got 'Pod'"),
        ({"maxPod": 3}, "maxPod: unknown field"),
        ({"maxPods": "3"}, "maxPods: Expected `int`, got `str`"),
        ({"maxPods": -1}, "maxPods: must not be a negative number"),
        (
            {"crashLoopBackOff": {"maxContainerRestartPeriod": "0s"}},
            "crashLoopBackOff: maxContainerRestartPeriod: must be between 1s and 300s",
        ),
        ({"containerLogMaxFiles": 1}, "containerLogMaxFiles: must be greater than 1"),
        ({"imageMinimumGCAge": "5"}, 'imageMinimumGCAge: time: missing unit in duration "5"'),
        ({"imageMinimumGCAge": "-1s"}, "imageMinimumGCAge: must not be negative"),
        ({"imageMaximumGCAge": "-1s"}, "imageMaximumGCAge: must not be negative"),
        ({"imageMaximumGCAge": "2m"}, "imageMaximumGCAge: must be greater than"),
        ({"imageMinimumGCAge": "0s", "imageMaximumGCAge": "1m"}, "imageMaximumGCAge: must be"),
        ({"cpuCFSQuotaPeriod": "999us"}, "cpuCFSQuotaPeriod: must be between 1ms and 1sec"),
        ({"cpuCFSQuotaPeriod": "2s"}, "cpuCFSQuotaPeriod: must be between 1ms and 1sec"),
        ({"imageGCLowThresholdPercent": 86}, "imageGCLowThresholdPercent: must be less"),
        ({"kubeReserved": {"gpu": "1"}}, "kubeReserved: cannot reserve 'gpu'"),
        ({"evictionHard": {"memory": "1Gi"}}, "evictionHard.memory: unsupported eviction signal"),
        ({"evictionHard": {"pid.available": "1G?"}}, "evictionHard.pid.available: "),
        ({"evictionHard": {"pid.available": "0"}}, "evictionHard.pid.available: must be positive"),
        (
            {"evictionSoft": {"pid.available": "10"}},
            "evictionSoftGracePeriod.pid.available: required",
        ),
    ],
)
def test_invalid_field_is_rejected_by_name(fields: dict[str, object], message: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(message)}"):
        settings_of({**HEAD, **fields})


@pytest.mark.parametrize("tree", [None, [], "maxPods: 3"])
def test_non_object_configuration_is_rejected(tree: object) -> None:
    with pytest.raises(ValueError, match="expected a KubeletConfiguration"):
        settings_of(tree)


def test_config_file_is_read_and_errors_name_the_file(tmp_path: Path) -> None:
    file = tmp_path / "kubelet.yaml"
    file.write_text(
        "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 7\n"
    )
    assert read_settings(file).max_pods == 7
    assert {each.signal for each in read_settings(None).thresholds()} == {
        "memory.available",
        "allocatableMemory.available",
        "nodefs.available",
        "nodefs.inodesFree",
        "imagefs.available",
    }
    file.write_text("kind: [")
    with pytest.raises(ConfigError, match=f"--config {file}: "):
        read_settings(file)
    with pytest.raises(ConfigError, match="No such file"):
        read_settings(tmp_path / "missing")


def test_flags_override_the_file_which_overrides_the_defaults() -> None:
    tree = {
        **HEAD,
        "registerWithTaints": [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}],
        "resolvConf": "/run/systemd/resolve/resolv.conf",
        "clusterDNS": ["10.96.0.53"],
        "clusterDomain": "example.org",
        "providerID": "x://1",
        "registerNode": False,
    }
    settings, ignored = settings_of(tree)
    assert ignored == ()
    merged = with_file_settings(Config(cluster_domain="mine.org", pod_cidr="10.0.0.0/24"), settings)
    assert merged == Config(
        cluster_domain="mine.org",
        pod_cidr="10.0.0.0/24",
        register_with_taints=("gpu=yes:NoSchedule",),
        resolv_conf=Path("/run/systemd/resolve/resolv.conf"),
        dns_address="10.96.0.53",
        provider_id="x://1",
        register_node=False,
    )
    assert with_file_settings(Config(), Settings()) == Config()


def test_short_waits_end_a_pressure_condition_sooner_than_a_kubelet():
    default = read_settings(None)
    short = read_settings(None, SHORT)
    assert default.eviction_pressure_transition_period == 300
    assert short.eviction_pressure_transition_period == 5
    assert short.thresholds() == default.thresholds()
