"""kubectl logs on a real cluster."""

import json

import pytest

from tests.support.local_cluster import LocalCluster, attempt

pytestmark = pytest.mark.needs("root")

IMAGE = "python:3.14-slim"
"""The process runtime ignores the image."""
API = "/api/v1/namespaces/default"


def test_logs_support_tail_since_limit_bytes_and_stream(cluster: LocalCluster) -> None:
    script = "echo one; echo two; echo three; sleep 0.5; echo four >&2; sleep 900"
    flags = [f"--image={IMAGE}", "--labels=app=talker", "--command", "--", "sh", "-c", script]
    cluster.kubectl("run", "talker", *flags)
    cluster.kubectl("wait", "pod/talker", "--for=condition=Ready", "--timeout=60s")
    with cluster.watch("logs", "-f", "talker") as lines:
        lines.read_until(lambda line: line == "four")
    log = cluster.kubectl("logs", "talker", "--timestamps").splitlines()
    times, texts = zip(*(line.split(" ", 1) for line in log), strict=True)
    assert texts == ("one", "two", "three", "four")
    assert cluster.kubectl("logs", "talker", "--tail=2") == "three\nfour\n"
    assert cluster.kubectl("logs", "talker", "--tail=0") == ""
    assert cluster.kubectl("logs", "talker", "--limit-bytes=5") == "one\nt"
    assert cluster.kubectl("logs", "talker", "--since=1h", "--tail=-1") == "one\ntwo\nthree\nfour\n"
    assert cluster.kubectl("logs", "talker", f"--since-time={times[0]}").startswith("one\n")
    assert cluster.kubectl("logs", "talker", "--since-time=2100-01-01T00:00:00Z") == ""
    assert cluster.kubectl("logs", "-l", "app=talker", "--prefix").splitlines()[0] == (
        "[pod/talker/talker] one"
    )
    assert cluster.kubectl("logs", "talker", "--insecure-skip-tls-verify-backend") != ""
    path = f"{API}/pods/talker/log?stream="
    assert cluster.kubectl("get", "--raw", f"{path}Stderr") == "four\n"
    for query, message in (
        ("tailLines=-1", "must be greater than or equal to 0"),
        ("limitBytes=0", "must be greater than 0"),
        ("sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z", "at most one of"),
        ("stream=Both", "Unsupported value"),
    ):
        result = attempt(
            "kubectl", "get", "--raw", f"{API}/pods/talker/log?{query}", env=cluster.environment
        )
        assert result.returncode == 1
        assert message in result.stderr
    cluster.kubectl("delete", "pod", "talker", "--now")


def test_logs_support_all_containers_and_previous(cluster: LocalCluster) -> None:
    tree = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "many"},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "initContainers": [
                {"name": "first", "image": IMAGE, "command": ["sh", "-c", "echo init"]}
            ],
            "containers": [
                {"name": "a", "image": IMAGE, "command": ["sh", "-c", "echo a; sleep 900"]},
                {"name": "b", "image": IMAGE, "command": ["sh", "-c", "echo b$$; exit 1"]},
            ],
        },
    }
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(tree))
    restarts = "{.status.containerStatuses[?(@.name=='b')].restartCount}"
    cluster.kubectl("wait", "pod/many", f"--for=jsonpath={restarts}=1", "--timeout=60s")
    output = cluster.kubectl("logs", "many", "--all-containers", "--prefix").splitlines()
    assert {line.partition(" ")[0] for line in output} == {
        "[pod/many/first]",
        "[pod/many/a]",
        "[pod/many/b]",
    }
    assert cluster.kubectl("logs", "many", "-c", "b", "--previous").startswith("b")
    result = attempt("kubectl", "logs", "many", "-c", "a", "--previous", env=cluster.environment)
    assert result.returncode == 1
    assert 'previous terminated container "a" in pod "many" not found' in result.stderr
    result = attempt("kubectl", "get", "--raw", f"{API}/pods/many/log", env=cluster.environment)
    assert result.returncode == 1
    assert "choose one of: [a b] or one of the init containers: [first]" in result.stderr
    cluster.kubectl("delete", "pod", "many", "--now")
