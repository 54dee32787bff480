"""The steps of kuttl tests on one real cluster; the test plays the operator's part."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.client.connection import open_connection
from pybernetes.linux import pids
from pybernetes.testbed.clusters import EMPTY, ClusterPool
from pybernetes.testbed.directory import scenario_of
from pybernetes.testbed.explore.scenario import AssertedStep, ExploreError, Target
from pybernetes.testbed.settling import settle
from tests.support.kuttl import config_map, kuttl, write
from tests.support.paths import ROOT
from tests.support.waiting import until

A = "apiVersion: v1, kind: ConfigMap, name: a"
WEBHOOK = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: down}
webhooks:
- name: down.example.com
  clientConfig: {service: {name: missing, namespace: default}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
  sideEffects: None
  admissionReviewVersions: [v1]
"""


@pytest.fixture
async def target() -> AsyncIterator[Target]:
    async with (
        ClusterPool() as pool,
        pool.fresh(EMPTY) as spec,
        open_connection(spec.kubeconfig, field_manager="test") as connection,
    ):
        yield Target(spec, connection, "default", lambda: settle(spec))


async def run(root: Path, files: dict[str, str], target: Target) -> list[str]:
    """Return what is unmet after each step that has assertions."""
    scenario = scenario_of(write(root, files))
    assert scenario.setup
    await scenario.setup(target)
    await settle(target.spec)
    async with aclosing(scenario.steps(target)) as steps:
        unmet = [await each.unmet() async for each in steps if isinstance(each, AssertedStep)]
    return [each.removeprefix(f"{root}/") for each in unmet]


@pytest.mark.core
async def test_steps_write_and_assert_as_in_kuttl(tmp_path: Path, target: Target) -> None:
    script = "{script: 'test -s $KUBECONFIG && echo $NAMESPACE > out'}"
    cel = f"resourceRefs: [{{{A}, ref: a}}], assertAll: [{{celExpr: size(a.data) == 2}}]"
    files = {
        "kuttl-test.yaml": kuttl("TestSuite", f"crdDir: {ROOT}/examples/operator/scenario"),
        "setup/a.yaml": config_map("name: a, labels: {a: b}", "data: {a: b, c: d}"),
        "0-patch.yaml": config_map(fields="data: {c: null, e: f}") + config_map("generateName: g"),
        "0-assert.yaml": config_map("labels: {a: b}", "data: {a: b}") + kuttl("TestAssert", cel),
        "0-errors.yaml": "{apiVersion: example.com/v1, kind: Database}",
        "1-errors.yaml": config_map(),
        "2-delete.yaml": kuttl("TestStep", f"delete: [{{{A}}}, {{{A}b}}], assert: [1-errors.yaml]"),
        "3-a.yaml": kuttl(
            "TestStep", f"commands: [{{script: exit 1, ignoreFailure: true}}, {script}]"
        ),
        "3-assert.yaml": kuttl("TestAssert", "commands: [{script: cat out; exit 3}]"),
    }
    assert await run(tmp_path, files, target) == [
        "",
        "1-errors.yaml: ConfigMap a matches, but must not",
        "1-errors.yaml: ConfigMap a is missing",
        "3-assert.yaml: commands[0] exited with 3\n  default",
    ]


async def test_a_step_waits_for_an_operator_that_is_down(tmp_path: Path, target: Target) -> None:
    client = target.connection.client
    resolve = target.connection.resources.resolve

    async def admit() -> None:
        await client.delete_raw(await resolve("ValidatingWebhookConfiguration"), "down")
        await settle(target.spec)

    async def finalize() -> None:
        await client.patch_raw(
            await resolve("cm"), "a", {"metadata": {"finalizers": []}}, "default"
        )

    plain = {"setup/a.yaml": WEBHOOK, "0-a.yaml": config_map("name: a, finalizers: [a.io/b]")}
    await run(tmp_path / "plain", plain, replace(target, settle=admit))
    assert await client.list_raw(await resolve("ValidatingWebhookConfiguration")) == []
    files = {
        "0-a.yaml": kuttl("TestStep", f"delete: [{{{A}}}]"),
        "0-assert.yaml": kuttl("TestAssert", "timeout: 1"),
        "0-errors.yaml": config_map(),
    }
    with pytest.raises(ExploreError, match="delete: ConfigMap a is still being deleted"):
        await run(tmp_path, files, target)
    assert await run(tmp_path, files, replace(target, settle=finalize)) == [""]


async def test_a_command_leaves_no_process(tmp_path: Path, target: Target) -> None:
    def files(command: str) -> dict[str, str]:
        return {"0-a.yaml": kuttl("TestStep", f"commands: [{{{command}}}]")}

    with pytest.raises(ExploreError, match=r"commands\[0\]: cannot run ./missing: No such file"):
        await run(tmp_path, files("command: ./missing, ignoreFailure: true"), target)
    script = "script: 'sleep 600 & echo $! > new; mv new pid; wait'"
    task = asyncio.create_task(run(tmp_path, files(script), target))
    await asyncio.to_thread(until, (tmp_path / "pid").exists)
    task.cancel()
    await asyncio.wait([task])
    assert not pids.start_time(int((tmp_path / "pid").read_text()))
