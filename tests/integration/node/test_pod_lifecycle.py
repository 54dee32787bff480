"""The pod lifecycle on every runtime: environment, restarts, hooks, termination and status."""

import os
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiodocker
import pytest
import pytest_asyncio
import yaml

from pybernetes.api.core_v1 import ConfigMap, Pod
from pybernetes.testing.ports import free_network
from tests.support import pod_bench
from tests.support.pod_bench import IMAGE, SLEEP, PodBench, container

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.needs("root"),
]

NETWORK = free_network()
MESSAGE = "/dev/termination-log"
RUNTIMES = ["process", pytest.param("docker", marks=pytest.mark.docker)]


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=RUNTIMES)
async def node(request: Any, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[PodBench]:
    directory = tmp_path_factory.mktemp(request.param)
    async with pod_bench.running(directory, NETWORK, request.param) as bench:
        yield bench


@pytest.mark.core
async def test_termination_message_comes_from_the_file_or_the_log(node: PodBench) -> None:
    custom_path = "/dev/own-log"
    fall_back = {"terminationMessagePolicy": "FallbackToLogsOnError"}
    as_nobody = {"securityContext": {"runAsUser": 65534}, "terminationMessagePath": custom_path}
    default_path = {"terminationMessagePath": MESSAGE}
    cases: dict[str, tuple[str, Any, str]] = {
        "file": (f"printf DONE > {custom_path}", as_nobody, "DONE"),
        "file-first": (f"echo no; printf OK > {MESSAGE}; exit 1", default_path | fall_back, "OK"),
        "log": ("echo one; echo two; exit 1", default_path | fall_back, "one\ntwo\n"),
        "nothing": ("echo fine", default_path | fall_back, ""),
        "long": (f"printf %05000d 7 > {MESSAGE}", default_path, "0" * 4095 + "7"),
    }
    for name, (script, more, _) in cases.items():
        node.run(name, containers=[container("main", script, **more)])
    messages = {name: (await node.ended(name)).message for name in cases}
    assert messages == {name: message for name, (_, _, message) in cases.items()}


async def test_container_gets_env_host_aliases_and_fqdn_from_the_pod_spec(node: PodBench) -> None:
    node.api.put(ConfigMap, {"metadata": {"name": "numbers"}, "data": {"1st": "a", "b-c": "d"}})
    env = [{"name": "MEMORY", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}]
    sources = [{"prefix": "7", "configMapRef": {"name": "numbers"}}]
    script = f"(tr '\\0' '\\n' < /proc/$$$$/environ; cat /etc/hosts; hostname) > {MESSAGE}"
    more = {"env": env, "envFrom": sources, "terminationMessagePath": MESSAGE}
    node.run(
        "finds",
        containers=[container("main", script, **more)],
        hostAliases=[{"ip": "123.45.67.89", "hostnames": ["foo.local", "bar.local"]}],
        subdomain="sub",
        setHostnameAsFQDN=True,
    )
    lines = (await node.ended("finds")).message.splitlines()
    assert {"71st=a", "7b-c=d"} <= {*lines}
    assert "123.45.67.89\tfoo.local\tbar.local" in lines
    assert lines[-1] == "finds.sub.default.svc.cluster.local"
    [memory] = [line for line in lines if line.startswith("MEMORY=")]
    assert int(memory.removeprefix("MEMORY=")) > 1 << 20


@pytest.mark.parametrize(
    ("policy", "phase", "restarts"), [("OnFailure", "Succeeded", 1), ("Never", "Failed", 0)]
)
async def test_restarts_are_counted(
    node: PodBench, tmp_path: Path, policy: str, phase: str, restarts: int
) -> None:
    script = "echo x >> /shared/runs; test $(wc -l < /shared/runs) -gt 1"
    name = f"counts-{policy.lower()}"
    node.run(
        name,
        containers=[container_with_volume(script)],
        restartPolicy=policy,
        volumes=[shared_volume(tmp_path)],
    )
    await node.watch_until(lambda: node.pod(name).status.phase == phase)
    [status] = node.pod(name).status.container_statuses
    assert status.restart_count == restarts


async def test_a_container_that_cannot_start_follows_its_restart_policy(node: PodBench) -> None:
    missing = [{"name": "main", "image": IMAGE, "command": ["/no/such/program"]}]
    node.run("once", containers=missing)
    node.run("again", containers=missing, restartPolicy="Always")
    ended = await node.ended("once")
    assert node.pod("once").status.phase == "Failed"
    assert (ended.reason, ended.exit_code) == ("StartError", 128)
    await node.watch_until(lambda: waiting_reason(node.pod("again")) == "CrashLoopBackOff")
    [status] = node.pod("again").status.container_statuses
    assert (status.restart_count, status.last_state.terminated.reason) == (1, "StartError")
    node.delete("again")


def waiting_reason(pod: Pod) -> str:
    states = [each.state.waiting for each in pod.status.container_statuses]
    return states[0].reason if states and states[0] else ""


async def test_busy_looping_container_is_ready_when_it_is_running(node: PodBench) -> None:
    node.run("busy", "trap exit TERM; while :; do :; done")
    await node.watch_until(lambda: node.pod("busy").status.phase == "Running")
    assert [each.ready for each in node.pod("busy").status.container_statuses] == [True]
    node.delete("busy")
    await node.gone("busy")


async def test_a_log_collector_finds_the_logs_of_its_node(node: PodBench) -> None:
    paths = {"logs": "/var/log"}
    if node.config.runtime == "docker":
        paths["docker"] = str(await docker_root() / "containers")
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    mounts = [{"name": name, "mountPath": path, "readOnly": True} for name, path in paths.items()]
    script = (
        "echo hello; cd /var/log; until grep -qs hello containers/collector_*; do sleep 0.05; done;"
        f" (grep -l hello containers/collector_* pods/*_collector_*/*/*; ls) > {MESSAGE}"
    )
    main = container("main", script, volumeMounts=mounts, terminationMessagePath=MESSAGE)
    node.run("collector", containers=[main], volumes=volumes)
    container_log, pod_log, *others = (await node.ended("collector")).message.splitlines()
    assert re.fullmatch(r"containers/collector_default_main-[0-9a-f]{64}\.log", container_log)
    assert pod_log == f"pods/default_collector_{node.pod('collector').metadata.uid}/main/0.log"
    assert ("apt" in others) == os.path.isdir("/var/log/apt")  # the host's own logs are visible too
    node.delete("collector")
    await node.gone("collector")
    assert list((node.config.data_dir / "log").glob("*/*collector_*")) == []


async def docker_root() -> Path:
    async with aiodocker.Docker() as engine:
        return Path((await engine.system.info())["DockerRootDir"])


def shared_volume(path: Path) -> Any:
    return {"name": "shared", "hostPath": {"path": str(path)}}


def container_with_volume(script: str, name: str = "main", **more: Any) -> Any:
    return container(
        name, script, volumeMounts=[{"name": "shared", "mountPath": "/shared"}], **more
    )


def logging_container(name: str, **more: Any) -> Any:
    """Return a container that logs when its preStop hook runs and when it gets SIGTERM."""
    wait = "until test $(grep -c hooked /shared/log) = 3; do sleep 0.05; done"
    script = f"trap '{wait}; echo {name} ends >> /shared/log; exit' TERM; sleep 1000 & wait"
    hook = {"exec": {"command": ["sh", "-c", f"echo {name} hooked >> /shared/log"]}}
    return container_with_volume(script, name, lifecycle={"preStop": hook}, **more)


async def test_sidecars_run_prestop_hooks_at_once_but_terminate_last(
    node: PodBench, tmp_path: Path
) -> None:
    sidecars = [logging_container(name, restartPolicy="Always") for name in ("a", "b")]
    mains = [logging_container("main")]
    node.run("order", containers=mains, initContainers=sidecars, volumes=[shared_volume(tmp_path)])
    await node.watch_until(lambda: node.pod("order").status.phase == "Running")
    node.delete("order")
    await node.gone("order")
    lines = (tmp_path / "log").read_text().splitlines()
    assert {*lines[:3]} == {"a hooked", "b hooked", "main hooked"}
    assert lines[3:] == ["main ends", "b ends", "a ends"]


async def test_post_start_hook_runs_and_its_failure_kills_the_container(
    node: PodBench, tmp_path: Path
) -> None:
    def hooked(script: str, command: str) -> Any:
        hook = {"postStart": {"exec": {"command": ["sh", "-c", command]}}}
        return [container_with_volume(script, lifecycle=hook)]

    wait = "until test -f /shared/hooked; do sleep 0.05; done"
    volumes = [shared_volume(tmp_path)]
    node.run("good", containers=hooked(wait, "touch /shared/hooked"), volumes=volumes)
    node.run("bad", containers=hooked(SLEEP, "false"), volumes=volumes)
    assert (await node.ended("good")).exit_code == 0
    assert (await node.ended("bad")).exit_code != 0
    await node.watch_until(
        lambda: ("FailedPostStartHook", "PostStartHook failed") in node.events("bad")
    )


async def test_restart_all_containers_rule_reruns_init_containers(
    node: PodBench, tmp_path: Path
) -> None:
    codes = {"operator": "In", "values": [42]}
    rules = [{"action": "RestartAllContainers", "exitCodes": codes}]
    script = "test -f /shared/once || { touch /shared/once; exit 42; }"
    main = container_with_volume(script, restartPolicy="Never", restartPolicyRules=rules)
    inits = [container_with_volume("echo x >> /shared/inits", "first")]
    node.run("anew", containers=[main], initContainers=inits, volumes=[shared_volume(tmp_path)])
    assert (await node.ended("anew")).exit_code == 0
    assert (tmp_path / "inits").read_text() == "x\nx\n"


async def test_containers_report_pod_initializing_during_init_containers(node: PodBench) -> None:
    inits = [container("first", SLEEP), container("second", "true")]
    node.run("waits", "true", initContainers=inits)

    def first_runs() -> bool:
        statuses = node.pod("waits").status.init_container_statuses
        return any(each.state.running for each in statuses)

    await node.watch_until(first_runs)
    status = node.pod("waits").status
    waiting = [status.init_container_statuses[1], status.container_statuses[0]]
    reasons = [each.state.waiting and each.state.waiting.reason for each in waiting]
    assert (status.phase, reasons) == ("Pending", ["PodInitializing"] * 2)


async def test_pod_fails_after_active_deadline_seconds(node: PodBench) -> None:
    node.run("late", SLEEP, activeDeadlineSeconds=1)
    await node.watch_until(lambda: node.pod("late").status.phase == "Failed")
    assert node.pod("late").status.reason == "DeadlineExceeded"


async def test_failed_liveness_probe_restarts_the_container(node: PodBench) -> None:
    env = [{"name": "ILL", "value": "yes"}]
    probe = {
        "exec": {"command": ["sh", "-c", "test $(ILL) = no"]},
        "failureThreshold": 1,
        "timeoutSeconds": 10,
    }
    mains = [container("main", SLEEP, livenessProbe=probe, env=env)]
    node.run("ill", containers=mains, restartPolicy="Always")

    def is_restarted() -> bool:
        return any(each.restart_count for each in node.pod("ill").status.container_statuses)

    await node.watch_until(is_restarted)
    message = "Container main failed liveness probe, will be restarted"
    await node.watch_until(lambda: ("Killing", message) in node.events("ill"))


async def test_static_pod_follows_its_manifest_file(node: PodBench) -> None:
    assert node.config.pod_manifest_path is not None
    file = node.config.pod_manifest_path / "web.yaml"
    name = f"web-{node.config.node_name}"

    def write(script: str) -> None:
        spec = {"containers": [container("main", script)], "terminationGracePeriodSeconds": 5}
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec}
        file.write_text(yaml.safe_dump(manifest))

    def started() -> Any:
        """Return the IDs of the mirror pod's ready containers."""
        matching = [each for each in node.api.list(Pod) if each.metadata.name == name]
        statuses = [each for pod in matching for each in pod.status.container_statuses]
        return [each.container_id for each in statuses if each.ready]

    write(SLEEP)
    await node.watch_until(started)
    first = started()
    node.delete(name, 0)  # deletes only the mirror pod, which is recreated
    await node.watch_until(started)
    assert started() == first
    write(f"true; {SLEEP}")
    await node.watch_until(lambda: started() not in ([], first))
    file.unlink()
    await node.gone(name)


async def test_changing_the_image_restarts_the_container(node: PodBench) -> None:
    node.run("changed", SLEEP)

    def image_of(count: int) -> str:
        """Return the image of the ready container if it has restarted `count` times."""
        statuses = node.pod("changed").status.container_statuses
        return "".join(
            each.image for each in statuses if each.ready and each.restart_count == count
        )

    await node.watch_until(lambda: image_of(0))
    other = f"docker.io/library/{IMAGE}"
    node.change("changed", {"spec": {"containers": [{"name": "main", "image": other}]}})
    await node.watch_until(lambda: image_of(1) == other)


async def test_file_key_ref_reads_variables_written_by_an_init_container(node: PodBench) -> None:
    def with_work_volume(script: str, name: str, **more: Any) -> Any:
        return container(name, script, volumeMounts=[{"name": "work", "mountPath": "/w"}], **more)

    ref = {"volumeName": "work", "path": "vars", "key": "TOKEN"}
    env = [{"name": "TOKEN", "valueFrom": {"fileKeyRef": ref}}]
    main = with_work_volume(
        f'printf "$TOKEN" > {MESSAGE}', "main", env=env, terminationMessagePath=MESSAGE
    )
    inits = [with_work_volume("echo \"TOKEN='42'\" > /w/vars", "first")]
    volumes = [{"name": "work", "emptyDir": {}}]
    node.run("variables", containers=[main], initContainers=inits, volumes=volumes)
    assert (await node.ended("variables")).message == "42"


async def test_change_first_seen_in_a_status_update_response_is_handled(
    node: PodBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The change's watch event is older than the API response, so the agent drops the event."""
    store = node.api.store
    patch = node.api.store.patch

    def delete_first(where: Any, body: Any, *rest: Any, **options: Any) -> Any:
        if where.name != "raced" or body.get("status", {}).get("phase") != "Running":
            return patch(where, body, *rest, **options)
        monkeypatch.undo()
        with monkeypatch.context() as lagging:
            lagging.setattr(store, "on_commit", [])  # watches see both writes after the next one
            node.delete("raced")
            return patch(where, body, *rest, **options)

    monkeypatch.setattr(store, "patch", delete_first)
    node.run("raced", SLEEP)
    await node.gone("raced")


async def test_a_pod_that_waits_for_a_volume_has_no_address_and_ends_with_137(node) -> None:
    main = container("main", SLEEP, volumeMounts=[{"name": "v", "mountPath": "/mnt"}])
    main["envFrom"] = [{"configMapRef": {"name": "no"}}]
    node.run("unmounted", containers=[main], volumes=[{"name": "v", "configMap": {"name": "no"}}])
    await node.watch_until(lambda: "FailedMount" in dict(node.events("unmounted")))
    node.change("unmounted", {"spec": {"activeDeadlineSeconds": 1}})
    ended = await node.ended("unmounted")
    assert (ended.exit_code, ended.reason) == (137, "ContainerStatusUnknown")
    assert node.pod("unmounted").status.pod_ip == ""


async def test_a_container_without_its_program_is_created_and_not_started(node: PodBench) -> None:
    node.run("no-program", containers=[container("main", "", command=["/absent"])])
    await node.watch_until(lambda: {"Created", "Failed"} <= dict(node.events("no-program")).keys())
    assert "Started" not in dict(node.events("no-program"))


async def test_an_ephemeral_container_fails_while_its_target_has_never_run(node: PodBench) -> None:
    main = container("main", SLEEP, envFrom=[{"configMapRef": {"name": "absent"}}])
    debugger = container("debug", "true", targetContainerName="main")
    node.run("debugged", containers=[main], ephemeralContainers=[debugger])
    event = ("Failed", "Error: unable to find target container main")
    await node.watch_until(lambda: event in node.events("debugged"))


async def test_a_pod_that_bypassed_the_scheduler_must_select_its_node(node: PodBench) -> None:
    node.run("here", "true", nodeSelector={"kubernetes.io/os": "linux"})
    node.run("elsewhere", "true", nodeSelector={"absent": "label"})
    await node.watch_until(lambda: node.pod("elsewhere").status.phase == "Failed")
    assert node.pod("elsewhere").status.reason == "NodeAffinity"
    assert (await node.ended("here")).exit_code == 0
