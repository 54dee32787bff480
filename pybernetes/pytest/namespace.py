"""The operations of a test in its namespace, such as `apply` and `wait`.

They are coroutines, which `Pyb` and `AsyncPyb` expose to tests.
"""

import asyncio
import os
import shutil
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import msgspec
import orjson
import pytest

from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.client.raw import JsonPatch
from pybernetes.client.resources import UnknownResource
from pybernetes.cluster import platforms
from pybernetes.machinery import errors
from pybernetes.machinery.redaction import Redactor
from pybernetes.machinery.resource import Json, Resource
from pybernetes.testbed import accounts
from pybernetes.testbed.manifests import Manifest, objects

from . import forms, helm, in_docker, service_address, teardown, waiting
from .event_reader import current_test

WAIT_S = 30.0
SETTLE_S = 60.0
"""The settle timeout; longer than a pod's termination may take."""
KUBECTL_S = 120.0
HELM_S = 600.0
"""Twice the default of helm's own `--timeout`."""
CRDS = ("apiextensions.k8s.io", "customresourcedefinitions")


class CommandError(AssertionError):
    """A command exited with a non-zero code.

    The attributes `code`, `stdout` and `stderr` hold its exit code and output.
    """

    def __init__(self, command: str, code: int, stdout: str, stderr: str) -> None:
        super().__init__(f"{command}: exit {code}\n{stdout}{stderr}".rstrip())
        self.code = code
        self.stdout = stdout
        self.stderr = stderr


class _Cluster(teardown.Cluster, Protocol):
    """The part of the test cluster that a namespace uses.

    It inherits `access()`, which returns the administrator's connection, and `all_settled()`, which
    unlike `settled()` also waits for the test's operators. `authority` is the directory of the CA,
    and `container` names the Docker container that the cluster runs in, if any.
    """

    kubeconfig: Path
    directory: Path
    is_temporary: bool

    @property
    def authority(self) -> Path | None: ...
    async def settled(self, timeout_s: float) -> None: ...


class Namespace[C: _Cluster]:
    """One namespace of a cluster."""

    def __init__(self, cluster: C, name: str, revision: int = 0) -> None:
        self.cluster = cluster
        self.name = name
        self.revision = revision
        """The resourceVersion at which the namespace was created for the test; otherwise 0."""
        self.created: list[teardown.ObjectRef] = []
        """The objects that the test created outside the namespace, which are deleted with it."""
        self.redactor = Redactor()
        """Knows the Secrets that the test has applied, even if they have changed since."""
        self.first_test = current_test()
        self._port_forwards = ExitStack()
        """The local ports that `address` has forwarded into a cluster in Docker."""

    async def apply(
        self, *manifests: Manifest, force: bool = False, subresource: str = ""
    ) -> Sequence[Json]:
        """Apply objects with server-side apply; return them as stored.

        A manifest is a dict, a Struct of `pybernetes.api`, multi-line YAML text, or the path of a
        YAML file or directory. Objects without a namespace go into this one. Cluster-scoped objects
        and those in other namespaces are deleted after the test if it created them. A CRD is
        established when this returns. `force` takes over fields that others manage, and
        `subresource="status"` writes the status.
        """
        checked_manifests = [forms.manifest_of(manifest) for manifest in manifests]
        stored = []
        for manifest in checked_manifests:
            for tree in objects(manifest):
                stored.append(await self._apply_object(tree, force=force, subresource=subresource))
        return stored

    async def _apply_object(self, tree: Json, *, force: bool, subresource: str) -> Json:
        if tree["kind"] == "Secret":
            self.redactor.add(tree)
        access = await self.cluster.access()
        client = access.client
        resource = await access.resource(tree["kind"], tree["apiVersion"])
        metadata = tree.get("metadata") or {}
        namespace = self._namespace_for(resource, metadata.get("namespace", ""))
        name = metadata.get("name", "")
        if not name and not subresource:  # server-side apply does not support generateName
            return await client.create_raw(resource, tree, namespace)
        is_external = namespace != self.name and not subresource
        if is_external and not await self._exists_after_pending_deletion(resource, name, namespace):
            self.created.append(teardown.ObjectRef(resource, name, namespace))
        stored = await client.patch_raw(
            resource,
            name,
            tree,
            namespace,
            patch_type=PatchType.APPLY,
            subresource=subresource,
            force=force,
        )
        if (resource.group, resource.plural) == CRDS:
            is_established = waiting.predicate_for("Established")
            await waiting.wait(client, resource, name, "", is_established, "Established", WAIT_S)
            access.forget_resources()  # the cached discovery data lacks the new kind
        return stored

    async def _exists_after_pending_deletion(
        self, resource: Resource, name: str, namespace: str
    ) -> bool:
        """Return whether an object exists, after waiting for a terminating one to be deleted."""
        client = (await self.cluster.access()).client
        with suppress(errors.NotFound):
            metadata = (await client.get_raw(resource, name, namespace))["metadata"]
            if not metadata.get("deletionTimestamp"):
                return True
            is_deleted = waiting.predicate_for("delete")
            await waiting.wait(
                client,
                resource,
                name,
                namespace,
                test=is_deleted,
                description="deleted (an earlier test left it; do finalizers block it?)",
                timeout_s=WAIT_S,
            )
        return False

    async def get(self, kind: Any, name: str) -> Any:
        """Return an object. Raises NotFound."""
        resource, name, client = await self._resolve_object(kind, name)
        return _as_kind(kind, await client.get_raw(resource, name, self._namespace_for(resource)))

    async def list(self, kind: Any, selector: forms.Selector = "") -> Any:
        """Return the objects of one or more kinds or categories that match a label selector."""
        text = forms.selector_of(selector)
        client = (await self.cluster.access()).client
        kinds = map(str.strip, kind.split(",")) if isinstance(kind, str) else [kind]
        resources = [
            resource for one_kind in kinds for resource in await self._resources_of(one_kind)
        ]
        return [
            _as_kind(kind, obj)
            for resource in dict.fromkeys(resources)
            for obj in await client.list_raw(
                resource, self._namespace_for(resource), label_selector=text
            )
        ]

    async def _resources_of(self, kind: Any) -> Sequence[Resource]:
        """Return the resource of a kind, or those of a category such as `all`."""
        try:
            resource, _ = await self._resolve_kind(kind)
            return [resource]
        except UnknownResource:
            access = await self.cluster.access()
            names = await access.resources_in_category(kind)
            if not names:
                raise
        return [await access.resource(name) for name in names]

    async def patch(
        self,
        kind: type | str,
        name: str | Json | JsonPatch,
        patch: str | Json | JsonPatch | None = None,
        *,
        subresource: str = "",
        strategic: bool = False,
    ) -> Json:
        """Change some fields of an object; return it as stored. Raises NotFound.

        A dict is a merge patch, in which None removes a field, and a list is a JSON patch. With
        `strategic`, the lists of a built-in kind are merged by key instead of replaced.
        `subresource="status"` writes the status.
        """
        if patch is None and "/" in str(kind):  # called as patch("deploy/web", patch)
            name, patch = "", name
        resource, name, client = await self._resolve_object(kind, name)
        tree = forms.patch_of(patch)
        patch_type = PatchType.STRATEGIC if strategic else PatchType.MERGE
        if isinstance(tree, list):
            if strategic:
                raise ValueError("patch: a strategic merge patch must be a dict, not a list")
            patch_type = PatchType.JSON
        namespace = self._namespace_for(resource)
        return await client.patch_raw(
            resource, name, tree, namespace, patch_type=patch_type, subresource=subresource
        )

    async def delete(self, kind: type | str, name: str = "") -> None:
        """Delete an object; its dependents are deleted in the background. Raises NotFound."""
        resource, name, client = await self._resolve_object(kind, name)
        await client.delete_raw(
            resource, name, self._namespace_for(resource), propagation="Background"
        )

    async def wait(self, kind: Any, name: Any, until: Any, timeout_s: float | str) -> Any:
        """Wait until an object meets a condition, and return it. Raises AssertionError."""
        if until == "" and "/" in str(kind):  # called as wait("deploy/web", until)
            name, until = "", name
        resource, name, client = await self._resolve_object(kind, name)

        def test(obj: Json | None) -> bool:
            return obj is not None and bool(until(_as_kind(kind, obj)))

        goal = (
            waiting.Goal("in the expected state", test)
            if callable(until)
            else waiting.goal_of(until)
        )
        obj = await waiting.wait(
            client,
            resource,
            name,
            self._namespace_for(resource),
            test=goal.test,
            description=goal.description,
            timeout_s=forms.seconds(timeout_s),
            diagnose=partial(self._diagnose, resource, name),
            describe_actual=goal.describe_actual,
            is_temporary=self.cluster.is_temporary,
            ends_on_refusal=resource.namespaced and goal.description != "delete",
        )
        return _as_kind(kind, obj)

    async def _diagnose(self, resource: Resource, name: str) -> str:
        """Return the findings of `pybernetes why` for an object, or "" if there are none."""
        from pybernetes.cli.why.report import addresses_of  # only a failed wait loads the rules
        from pybernetes.cluster import hints
        from pybernetes.diagnosis import report

        connection = (await self.cluster.access()).connection
        spec = self.cluster.spec
        addresses = addresses_of(spec)
        faults = spec.faults if spec else None
        try:
            diagnosis = await report.of_object(
                connection, addresses, resource, name, self.name, faults=faults
            )
        except errors.NotFound:  # its creator, such as an operator, may be failing
            diagnosis = await report.of_cluster(connection, addresses, self.name, faults=faults)
        text = "\n\n".join(report.blocks(diagnosis)) if diagnosis.findings else ""
        return hints.for_cluster(text, spec.data_dir if spec else None)

    async def settle(self, timeout_s: float | str = SETTLE_S) -> None:
        """Wait until neither the cluster nor an operator of `pyb.operator` has pending work.

        Every controller, the scheduler, the nodes and the proxy have then seen all writes before
        the call, and are idle. Raises AssertionError with the work still pending after `timeout_s`.
        """
        await self.cluster.all_settled(forms.seconds(timeout_s))

    async def logs(self, pod: str, *, container: str = "", previous: bool = False) -> str:
        """Return the log of a pod's container; `"deploy/web"` is one of that workload's pods.

        `container` selects one of several containers. With `previous`, the log is that of the
        container's previous instance.
        """
        access = await self.cluster.access()
        pod = await self.pod_name(pod)
        query = {"container": container, "previous": str(previous).lower()}
        body = await access.read(f"/api/v1/namespaces/{self.name}/pods/{pod}/log", query)
        return body.decode(errors="replace")

    async def exec(
        self, pod: str, *command: forms.Word, container: str = "", stdin: str | None = None
    ) -> str:
        """Run a command in a pod's container and return its standard output.

        `container` selects one of several containers, and `stdin` is sent to the command. Raises
        CommandError if the command fails.
        """
        words = forms.command_of(command, stdin)
        access = await self.cluster.access()
        pod = await self.pod_name(pod)
        query = [("command", word) for word in words]
        query += [("stdout", "true"), ("stderr", "true"), ("container", container)]
        if stdin is not None:
            query.append(("stdin", "true"))
        stdin_bytes = None if stdin is None else stdin.encode()
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}/exec"
        result = await access.execute(path, query, stdin_bytes)
        stdout = result.stdout.decode(errors="replace")
        stderr = result.stderr.decode(errors="replace")
        if result.status.get("status") != "Success":
            causes = result.status.get("details", {}).get("causes", ())
            codes = [int(cause["message"]) for cause in causes if cause.get("reason") == "ExitCode"]
            message = stderr or str(result.status.get("message"))
            raise CommandError(" ".join(words), codes[0] if codes else -1, stdout, message)
        return stdout

    async def kubectl(self, *arguments: forms.Word, stdin: str = "") -> str:
        """Run kubectl in this namespace and return its standard output.

        Skips the test if kubectl is not installed. Raises CommandError on a non-zero exit code.
        """
        return await self._run_program(
            "kubectl", forms.words_of("kubectl", arguments, stdin), stdin, KUBECTL_S
        )

    async def helm(self, *arguments: forms.Word, stdin: str = "") -> str:
        """Run helm in this namespace and return its standard output.

        What it installs outside the namespace, such as CRDs, is deleted after the test. Skips the
        test if helm is not installed. Raises CommandError on a non-zero exit code.
        """
        words = forms.words_of("helm", arguments, stdin)
        if helm.CREATING.isdisjoint(words):  # not a command that creates objects, like `install`
            return await self._run_program("helm", words, stdin, HELM_S)
        client = (await self.cluster.access()).client
        namespace = helm.namespace_in(words) or self.name
        # This waits for the release's namespace if an earlier test has left it terminating.
        await self._exists_after_pending_deletion(teardown.NAMESPACES, namespace, "")
        # Compare all objects before and after, to find what the release adds outside this
        # namespace.
        before = await helm.inventory(client)
        try:
            return await self._run_program("helm", words, stdin, HELM_S)
        finally:
            for uid, (resource, metadata) in (await helm.inventory(client)).items():
                object_namespace = metadata.get("namespace", "")
                is_new_outside = uid not in before and object_namespace != self.name
                if is_new_outside and helm.is_of_release(metadata, namespace):
                    self.created.append(
                        teardown.ObjectRef(resource, metadata["name"], object_namespace)
                    )

    async def _run_program(
        self, program: str, arguments: Sequence[str], stdin: str, timeout_s: float
    ) -> str:
        if shutil.which(program) is None:
            pytest.fail(f"pyb.{program} needs {program}, which is not on the PATH", pytrace=False)
        overrides = ("HELM_KUBE", "HELM_NAMESPACE")  # they would lead to another cluster
        env = {name: value for name, value in os.environ.items() if not name.startswith(overrides)}
        result = await asyncio.to_thread(
            subprocess.run,
            (program, *arguments),
            input=stdin,
            capture_output=True,
            errors="replace",
            env={**env, "KUBECONFIG": str(self.kubeconfig)},
            timeout=timeout_s,
            check=False,
        )
        if result.returncode != 0:
            command = " ".join((program, *arguments))
            raise CommandError(command, result.returncode, result.stdout, result.stderr)
        return result.stdout

    async def address(self, service: str, port: str | int = "") -> str:
        """Return the `host:port` of a Service, once an endpoint is ready.

        `port` is the name or number of a port, if there are several. For a privileged port in a
        rootless cluster, it returns another port or the address of an endpoint; for a cluster in
        Docker, a local port that is forwarded. Raises AssertionError if no endpoint becomes ready.
        """
        service = await self._plain_name("services", service)
        spec = (await self.get("services", service))["spec"]
        ports = [
            entry
            for entry in spec["ports"]
            if str(port) in ("", entry.get("name"), str(entry["port"]))
        ]
        if not ports or spec.get("clusterIP", "None") == "None":
            requirement = f"port {port}" if port else "a cluster IP"
            raise ValueError(f"service {service} does not have {requirement}")
        if self.cluster.spec and self.cluster.spec.is_loopback_only:
            platforms.require_linux("traffic to a Service")
        endpoints = await self.wait("endpoints", service, service_address.ready_subsets, WAIT_S)
        container = self.cluster.container
        if self.cluster.spec is not None or container:
            await self.cluster.settled(WAIT_S)  # wait until the proxy has the endpoints
        if container:
            forwarding = in_docker.forwarding(container, spec["clusterIP"], ports[0]["port"])
            return self._port_forwards.enter_context(forwarding)
        return await service_address.on_host(
            self.cluster.spec, spec["clusterIP"], ports[0], endpoints
        )

    async def kubeconfig_of(self, service_account: str) -> Path:
        """Return a kubeconfig for a ServiceAccount, which is created if it does not exist."""
        resource, client = await self._resolve_kind("serviceaccounts")
        service_account = await self._plain_name("serviceaccounts", service_account)
        tree = {"metadata": {"name": service_account}}
        with suppress(errors.AlreadyExists):
            await client.create_raw(resource, tree, self.name)
        cluster = self.cluster
        return await accounts.of_service_account(
            cluster.kubeconfig,
            cluster.directory,
            cluster.authority,
            client,
            service_account,
            self.name,
        )

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig, in this namespace."""
        return accounts.in_namespace(self.cluster.kubeconfig, self.cluster.directory, self.name)

    async def close(self, *, keep_objects: bool = False) -> None:
        """Stop the test's operators; delete the namespace and the objects in `created`.

        The operators first get to finalize their objects; remaining finalizers are removed.
        """
        await asyncio.to_thread(self._port_forwards.close)
        await teardown.close(self, keep_objects=keep_objects)

    async def pod_name(self, pod: str) -> str:
        """Return the pod for `web`, `pod/web` or `deploy/web`; of several, the healthiest."""
        resource, name, _ = await self._resolve_reference("pods", pod)
        if resource.kind == "Pod":
            return name
        selector = (await self.get(pod, "")).get("spec", {}).get("selector")
        if not selector:
            raise forms.invalid("pod", pod, 'must be a pod or select pods, as "deploy/web" does')
        if not (pods := await self.list("pods", selector)):
            raise LookupError(f"{pod} has no pods; pyb.settle() waits for their creation")
        return str(max(pods, key=_health_rank)["metadata"]["name"])

    async def _plain_name(self, plural: str, reference: str) -> str:
        """Return the name in `web` or `svc/web`, which must be of this resource."""
        resource, name, _ = await self._resolve_reference(plural, reference)
        if resource.plural != plural:
            raise forms.invalid("name", reference, f'must be like "{name}" or "{plural}/{name}"')
        return name

    async def _resolve_reference(
        self, default_kind: str, reference: object
    ) -> tuple[Resource, str, ObjectsClient]:
        """Like `_resolve_object`, for one argument that is a name or `KIND/NAME`."""
        # With "=", it is a label selector such as `example.com/app=web`, and not KIND/NAME.
        has_kind = isinstance(reference, str) and "/" in reference and "=" not in reference
        if has_kind:
            return await self._resolve_object(reference, "")
        return await self._resolve_object(default_kind, reference)

    async def _resolve_object(self, kind: Any, name: Any) -> tuple[Resource, str, ObjectsClient]:
        """Return the resource and name that a user's arguments mean, and the client to use."""
        kind, name = forms.kind_and_name(kind, name)
        resource, client = await self._resolve_kind(kind)
        return resource, forms.name_of(resource, name), client

    async def _resolve_kind(self, kind: Any) -> tuple[Resource, ObjectsClient]:
        access = await self.cluster.access()
        resource = forms.kind_of(kind)
        if isinstance(resource, str):
            resource = await access.resource(resource)
        return resource, access.client

    def _namespace_for(self, resource: Resource, namespace: str = "") -> str:
        return (namespace or self.name) if resource.namespaced else ""


def _health_rank(pod: Json) -> tuple[bool, ...]:
    """Return a sort key by which a healthier pod is greater."""
    is_ready = waiting.predicate_for("Ready")(pod)
    phase = pod["status"].get("phase")
    return (
        "deletionTimestamp" not in pod["metadata"],
        is_ready,
        phase == "Running",
        phase != "Pending",
    )


def _as_kind(kind: Any, tree: Json) -> Any:
    """Return the object as a dict if `kind` is a string, or else as that Struct."""
    return tree if isinstance(kind, str) else msgspec.json.decode(orjson.dumps(tree), type=kind)
