"""promtool evaluates the alert rules on time series that are impractical to produce live."""

from pathlib import Path

import pytest
import yaml

from tests.support.local_cluster import run
from tests.support.prometheus import alert_rules

SUBJECTS = ("namespace", "instance", "route")
LATENCIES = {
    "StoreSlowDisk": 'etcd_disk_wal_fsync_duration_seconds_bucket{{job="etcd",le="{}"}}',
    "APIServerSlow": "apiserver_request_duration_seconds_bucket"
    '{{job="apiserver",resource="pods",le="{}"}}',
}
WAITING = 'kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}'
READY = 'kube_pod_status_ready{condition="true"}'
RUNNING = 'kube_pod_status_phase{phase="Running"}'
REQUESTS = {
    "APIServerErrors": 'apiserver_request_total{{job="apiserver",code="{}"}}',
    "IngressErrors": 'pybernetes_gateway_requests_total{{job="kube-proxy",code="{}"}}',
}
REPLICAS = {
    "DeploymentDegraded": (
        "kube_deployment_spec_replicas",
        "kube_deployment_status_replicas_available",
        "kube_deployment_status_replicas_updated",
    ),
    "StatefulSetDegraded": (
        "kube_statefulset_replicas",
        "kube_statefulset_status_replicas_ready",
        "kube_statefulset_status_replicas_updated",
    ),
    "DaemonSetDegraded": (
        "kube_daemonset_status_desired_number_scheduled",
        "kube_daemonset_status_number_available",
        "kube_daemonset_status_updated_number_scheduled",
    ),
}
ROLLOUT = "9x3 " + " ".join(f"{updated}x11" for updated in range(9))

# Each case: alert, case name, whether it fires within 20 minutes, and series sampled every 15 s.
HISTORIES = [
    *(
        (alert, name, fires, {bucket.format(le): fast, bucket.format("+Inf"): every})
        for alert, bucket in LATENCIES.items()
        for name, fires, le, fast, every in (
            ("slow", True, 2, "0x80", "0+9x80"),
            ("fast", False, 0.004, "0+9x80", "0+9x80"),
            ("idle", False, 2, "0x80", "9x80"),
        )
    ),
    (
        "PodCrashLooping",
        "a Job succeeds at the third attempt",
        False,
        {WAITING: "1 1 stale", READY: "0x80", RUNNING: "1x3 0x76"},
    ),
    (
        "PodCrashLooping",
        "recovers",
        False,
        {WAITING: "1 1 stale", READY: "0 0 1x78", RUNNING: "1x80"},
    ),
    (
        "PodCrashLooping",
        "is Ready for 30 s before each crash",
        True,
        {WAITING: "1x3 stale _ " * 14, READY: "0x3 1 1 " * 14, RUNNING: "1x80"},
    ),
    *(
        (alert, name, fires, {series.format(200): "0+1x80", series.format(503): errors})
        for alert, series in REQUESTS.items()
        for name, fires, errors in (
            ("fails for a minute", False, "0x20 9+9x3 36x56"),
            ("keeps failing", True, "0+9x80"),
        )
    ),
    *(
        (alert, name, fires, dict(zip(series, ("9x80", "8x80", updated), strict=True)))
        for alert, series in REPLICAS.items()
        for name, fires, updated in (
            ("replaces a pod every 3 minutes", False, ROLLOUT),
            ("stops after the first pod", True, "9x3 0 1x75"),
        )
    ),
]


@pytest.mark.needs("prometheus")
def test_alerts_fire_only_on_sustained_faults(tmp_path: Path) -> None:
    """Each history is identified by its name in the labels that its alert preserves."""
    inputs = [
        {"series": labelled(key, f"{alert}: {name}"), "values": values}
        for alert, name, _, series in HISTORIES
        for key, values in series.items()
    ]
    checks = [
        {
            "expr": f"group({fired(alert, f'{alert}: {name}')})",
            "eval_time": "20m",
            "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
        }
        for alert, name, fires, _ in HISTORIES
    ]
    rules = [
        rule
        for alert, rule in alert_rules().items()
        if alert in {history[0] for history in HISTORIES}
    ]
    test = {"interval": "15s", "input_series": inputs, "promql_expr_test": checks}
    suite = {"rule_files": ["alerts.yaml"], "evaluation_interval": "15s", "tests": [test]}
    (tmp_path / "alerts.yaml").write_text(yaml.dump({"groups": [{"name": "a", "rules": rules}]}))
    (tmp_path / "test.yaml").write_text(yaml.dump(suite))
    run("promtool", "test", "rules", tmp_path / "test.yaml")


def labelled(series: str, name: str) -> str:
    metric, _, labels = series.removesuffix("}").partition("{")
    return f"{metric}{{{''.join(f'{label}={name!r},' for label in SUBJECTS)}{labels}}}"


def fired(alert: str, name: str) -> str:
    firing = f'alertname="{alert}",alertstate="firing"'
    return " or ".join(
        f"last_over_time(ALERTS{{{firing},{label}={name!r}}}[20m])" for label in SUBJECTS
    )
