"""Performs the steps of a kuttl test case for `pybernetes explore`, and checks their assertions.

As in kuttl, a step deletes objects, runs commands, and applies its files, in that order. An
injected fault may be keeping the operator down, so before a step gives up waiting, it calls
`target.settle`, which ends the fault.

A `source` is the file and field that an error message names.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path

from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery.errors import AlreadyExists, NotFound
from pybernetes.machinery.resource import Json, Resource

from .. import accounts, applying
from ..core.client_configs import CRD
from ..core.kuttl import TIMEOUT_S, Check, Command, Reference, violation
from ..core.report import Step
from ..explore.scenario import WEBHOOK_IS_DOWN, AssertedStep, ExploreError, Target
from ..explore.tasks import slowdown
from ..process import Process
from ..writes import attribute_errors_to, write_with_retry
from .code import code_of
from .reader import Case, CaseStep, Document

OUTPUT_BYTES = 65_536
SHOWN_LINES = 10
HELM_OVERRIDE_PREFIXES = ("HELM_KUBE", "HELM_NAMESPACE")
"""The prefixes of variables that would lead a command to another cluster."""

Waiter = Callable[[Callable[[], Awaitable[None]]], Awaitable[None]]
"""Calls a function that waits, and raises TimeoutError if that takes too long."""


async def set_up(
    case: Case, set_up_rest: Callable[[Target], Awaitable[None]], target: Target
) -> None:
    """Install the suite's manifests, then call `set_up_rest`. Raises ExploreError."""
    namespace = case.suite.namespace
    if namespace not in ("", target.namespace):
        raise ExploreError(f"{case.suite_path}: namespace: pass --namespace {namespace}")
    for document in case.manifests:
        await _apply(document, target, "default")
    await set_up_rest(target)


async def steps(case: Case, target: Target) -> AsyncGenerator[Step]:
    """Perform the case's steps, and yield each as soon as it is done. Raises ExploreError.

    A yielded step carries equivalent Python code, which is printed to reproduce a finding. The
    assertions are not checked here: the caller does that through `AssertedStep.unmet`.
    """
    with temporary_directory(prefix="pybernetes-kuttl-") as directory:
        run = _Run(case, target, directory)
        for step, code in zip(case.steps, code_of(case), strict=True):
            timeout_s = step.checks.timeout or run.timeout_s
            await run.perform(step, timeout_s)
            if step.assertion_files:
                unmet = partial(run.unmet, step, timeout_s)
                yield AssertedStep(step.name, code, unmet=unmet, timeout_s=timeout_s)
            else:
                yield Step(step.name, code)


async def _locate(
    reference: Reference, target: Target, default_namespace: str
) -> tuple[Resource, str]:
    """Return the resource and the namespace of a reference."""
    resource = await target.connection.resources.resolve(reference.kind, reference.api_version)
    if not resource.namespaced:
        return resource, ""
    return resource, reference.namespace or default_namespace


async def _apply(document: Document, target: Target, default_namespace: str) -> None:
    """Send an object as a merge patch, or create it if it does not exist."""
    client = target.connection.client
    tree = document.tree
    reference = document.reference

    async def write(resource: Resource, namespace: str) -> Json:
        if reference.name:
            with suppress(NotFound):
                return await client.patch_raw(resource, reference.name, tree, namespace)
        if resource.kind == CRD:  # the next object may need it to be established
            return await applying.apply(target.connection, tree, namespace)
        try:
            return await client.create_raw(resource, tree, namespace)
        except AlreadyExists:  # a controller was faster
            return await client.patch_raw(resource, reference.name, tree, namespace)

    with attribute_errors_to(document.path, reference.kind, reference.api_version):
        resource, namespace = await _locate(reference, target, default_namespace)
        await write_with_retry(partial(write, resource, namespace), target)


class _Run:
    """One run of a test case in one cluster."""

    def __init__(self, case: Case, target: Target, directory: Path) -> None:
        self._cwd = case.directory
        self._target = target
        self._client = target.connection.client
        self.timeout_s = case.suite.timeout if case.suite.timeout > 0 else TIMEOUT_S
        inherited_env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(HELM_OVERRIDE_PREFIXES)
        }
        self._env = {
            **inherited_env,
            "NAMESPACE": target.namespace,
            # A copy, because commands may change it.
            "KUBECONFIG": str(accounts.in_namespace(target.spec.kubeconfig, directory, "default")),
            "KUBECACHEDIR": str(directory / "cache"),
            "PATH": os.pathsep.join((str(Path.cwd() / "bin"), *os.get_exec_path())),
        }

    async def perform(self, step: CaseStep, timeout_s: float) -> None:
        await self._delete(step, timeout_s)
        for index, command in enumerate(step.test_step.commands):
            await self._run_step_command(command, f"{step.step_path}: commands[{index}]")
        for document in step.applies:
            await _apply(document, self._target, self._target.namespace)

    async def _find(self, reference: Reference) -> list[Json]:
        resource, namespace = await _locate(reference, self._target, self._target.namespace)
        with suppress(NotFound):
            if reference.name:
                return [await self._client.get_raw(resource, reference.name, namespace)]
            selector = ",".join(map("=".join, reference.labels.items()))
            return [*await self._client.list_raw(resource, namespace, label_selector=selector)]
        return []

    async def _wait_patiently(self, timeout_s: float, wait: Callable[[], Awaitable[None]]) -> None:
        """Call `wait`; if it times out, end any fault and call it once more.

        Raises TimeoutError.
        """
        try:
            await _wait_with_timeout(timeout_s, wait)
        except TimeoutError:
            await self._target.settle()
            await _wait_with_timeout(timeout_s, wait)

    async def _delete(self, step: CaseStep, timeout_s: float) -> None:
        """Delete the objects in a step's `delete` list, and wait until they are gone."""
        source = f"{step.step_path}: delete"
        target = self._target
        to_delete = []
        for reference in step.test_step.delete:
            with attribute_errors_to(source, reference.kind, reference.api_version):
                resource, namespace = await _locate(reference, target, target.namespace)
                for obj in await self._find(reference):
                    to_delete.append((resource, namespace, obj["metadata"]))
        for resource, namespace, metadata in to_delete:
            delete = partial(self._client.delete_raw, resource, metadata["name"], namespace)
            with (
                attribute_errors_to(source, resource.kind, resource.api_version),
                suppress(NotFound),
            ):
                await write_with_retry(delete, target)
        for resource, namespace, metadata in to_delete:
            try:
                await self._wait_patiently(
                    timeout_s, partial(self._wait_until_gone, resource, namespace, metadata)
                )
            except TimeoutError:
                message = f"{resource.kind} {metadata['name']} is still being deleted"
                raise ExploreError(f"{source}: {message}") from None

    async def _wait_until_gone(self, resource: Resource, namespace: str, metadata: Json) -> None:
        """Wait until the object with this UID no longer exists.

        kuttl itself waits for the name to be free, and so races with a controller that recreates
        the object.
        """
        client = self._client
        selector = f"metadata.name={metadata['name']}"
        with suppress(NotFound):  # the CRD was deleted too
            while True:
                items, list_version = await client.list_raw_at(
                    resource, namespace, field_selector=selector
                )
                if all(item["metadata"]["uid"] != metadata["uid"] for item in items):
                    return
                events = client.watch_raw(
                    resource, namespace, resource_version=list_version, field_selector=selector
                )
                async with aclosing(events):
                    async for event in events:
                        if event.type == "DELETED":
                            return

    async def _run_step_command(self, command: Command, source: str) -> None:
        """Run a command of a step, and once more if the operator's webhook was down."""
        # With ignoreFailure, the timeout is a normal way to end.
        wait_strategy = _wait_with_timeout if command.ignore_failure else self._wait_patiently
        waiter = partial(wait_strategy, command.timeout or self.timeout_s)
        failure, output = await self._execute(command, source, waiter)
        if failure and WEBHOOK_IS_DOWN.search(output):
            await self._target.settle()
            failure, _ = await self._execute(command, source, waiter)
        if failure and not command.ignore_failure:
            raise ExploreError(failure)

    async def _execute(self, command: Check, source: str, waiter: Waiter) -> tuple[str, str]:
        """Run a command; return a failure message or "", and its output.

        Raises ExploreError if it cannot start.
        """
        output = bytearray()

        def keep(chunk: bytes) -> None:
            output.extend(chunk)
            del output[:-OUTPUT_BYTES]

        process = None
        try:
            process = Process(command.arguments(self._env), self._env, self._cwd, keep)
            await process.started()
            await waiter(partial(process.ended, None))
            failure = f"exited with {process.exit_code}" if process.exit_code else ""
        except TimeoutError:
            failure = "timed out"
        except (OSError, ValueError) as error:
            raise ExploreError(f"{source}: cannot run {command.command or 'sh'}: {error}") from None
        finally:
            if process:
                process.kill()
                await process.ended()
        text = output.decode(errors="replace")
        if not failure:
            return "", text
        shown = [] if command.skip_log_output else text.splitlines()[-SHOWN_LINES:]
        return "\n  ".join((f"{source} {failure}", *shown)), text

    async def unmet(self, step: CaseStep, timeout_s: float) -> str:
        """Describe the first assertion that fails, or return "".

        Commands are slow, and come last.
        """
        try:
            # The objects in an assert file must match, and those in an errors file must not.
            for documents, is_error in ((step.asserts, False), (step.errors, True)):
                for document in documents:
                    tree = document.tree
                    actual = await self._find_for_assertion(document.path, document.reference)
                    if problem := violation(document.reference, tree, actual, is_error=is_error):
                        return f"{document.path}: {problem}"
            path = step.checks_path
            objects = {}
            for reference in step.checks.resource_refs:
                if not (actual := await self._find_for_assertion(path, reference)):
                    return f"{path}: resourceRefs: {reference.kind} {reference.name} is missing"
                objects[reference.ref] = actual[0]
            if problem := step.checks.describe_failures(step.programs, objects):
                return f"{path}: {problem}"
            for index, command in enumerate(step.checks.commands):
                source = f"{path}: commands[{index}]"
                failure, _ = await self._execute(
                    command, source, partial(_wait_with_timeout, timeout_s)
                )
                if failure:
                    return failure
        except ExploreError as error:
            return str(error)
        return ""

    async def _find_for_assertion(self, path: Path | None, reference: Reference) -> list[Json]:
        with attribute_errors_to(path, reference.kind, reference.api_version):
            return await self._find(reference)


async def _wait_with_timeout(timeout_s: float, wait: Callable[[], Awaitable[None]]) -> None:
    """Call `wait` with a timeout that grows with the machine's load; 0 or less means no timeout."""
    async with asyncio.timeout(timeout_s * slowdown() if timeout_s > 0 else None):
        await wait()
