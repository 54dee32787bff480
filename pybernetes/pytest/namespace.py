"""The operations of a test in its namespace, as coroutines on the client's thread."""

import asyncio
import os
import shutil
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

import msgspec
import orjson
import pytest

from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.client.raw import JsonPatch
from pybernetes.client.resources import UnknownResource
from pybernetes.cluster import platforms
from pybernetes.linux import high_ports, rootless_network
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.testbed import accounts
from pybernetes.testbed.manifests import Manifest, objects
from pybernetes.testbed.operator import is_listening

from . import forms, helm, in_docker, teardown, waiting

WAIT_S = 30.0
SETTLE_S = 60.0
"""The settle timeout; longer than a pod's termination may take."""
KUBECTL_S = 120.0
HELM_S = 600.0
"""Twice the default of helm's own `--timeout`."""
FIRST_UNPRIVILEGED_PORT = 1024
DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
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
    """The part of `Cluster` that a namespace uses."""

    kubeconfig: Path
    directory: Path

    @property
    def authority(self) -> Path | None: ...
    async def settled(self, timeout_s: float) -> None: ...


C = TypeVar("C", bound=_Cluster)


class Namespace(Generic[C]):
    """One namespace of a cluster."""

    def __init__(self, cluster: C, name: str, revision: int = 0) -> None:
        self.cluster = cluster
        self.name = name
        self.revision = revision
        """The resourceVersion of its creation, if it was created for the test."""
        self.created: list[teardown.Name] = []
        """The objects outside it that are deleted with it."""
        self._listeners = ExitStack()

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
        stored = []
        access = await self.cluster.access()
        for manifest in [*map(forms.manifest_of, manifests)]:
            for tree in objects(manifest):
                resource = await access.resource(tree["kind"], tree["apiVersion"])
                metadata = tree.get("metadata") or {}
                namespace = self._namespace_for(resource, metadata.get("namespace", ""))
                name = metadata.get("name", "")
                if not name and not subresource:
                    stored.append(await access.client.create_raw(resource, tree, namespace))
                    continue
                is_external = namespace != self.name and not subresource
                if is_external and not await self._exists(resource, name, namespace):
                    self.created.append((resource, name, namespace))
                stored.append(
                    await access.client.patch_raw(
                        resource,
                        name,
                        tree,
                        namespace,
                        patch_type=PatchType.APPLY,
                        subresource=subresource,
                        force=force,
                    )
                )
                if (resource.group, resource.plural) == CRDS:
                    established = waiting.predicate_for("Established")
                    await waiting.wait(
                        access.client, resource, name, "", established, "Established", WAIT_S
                    )
                    access.forget_resources()
        return stored

    async def _exists(self, resource: Resource, name: str, namespace: str) -> bool:
        """Return whether an object exists, after waiting for a terminating one to be deleted."""
        client = (await self.cluster.access()).client
        with suppress(errors.NotFound):
            metadata = (await client.get_raw(resource, name, namespace))["metadata"]
            if not metadata.get("deletionTimestamp"):
                return True
            is_deleted = waiting.predicate_for("delete")
            description = "deleted (an earlier test left it; do finalizers block it?)"
            await waiting.wait(client, resource, name, namespace, is_deleted, description, WAIT_S)
        return False

    async def get(self, kind: Any, name: str) -> Any:
        """Return an object. Raises NotFound."""
        resource, name, client = await self._object(kind, name)
        return _view(kind, await client.get_raw(resource, name, self._namespace_for(resource)))

    async def list(self, kind: Any, selector: forms.Selector = "") -> Any:
        """Return the objects of one or more kinds or categories that match a label selector."""
        text = forms.selector_of(selector)
        client = (await self.cluster.access()).client
        kinds = map(str.strip, kind.split(",")) if isinstance(kind, str) else [kind]
        resources = [resource for each in kinds for resource in await self._resources(each)]
        return [
            _view(kind, obj)
            for each in dict.fromkeys(resources)
            for obj in await client.list_raw(each, self._namespace_for(each), label_selector=text)
        ]

    async def _resources(self, kind: Any) -> Sequence[Resource]:
        """Return the resource of a kind, or those of a category such as `all`."""
        try:
            return [(await self._find(kind))[0]]
        except UnknownResource:
            access = await self.cluster.access()
            get = partial(access.connection.rest.request, "GET", accept=DISCOVERY)
            names = [
                f"{each['resource']}.{group['metadata'].get('name', '')}".rstrip(".")
                for path in ("/api", "/apis")
                for group in orjson.loads((await get(path)).body)["items"]
                for version in group["versions"]
                for each in version.get("resources", ())
                if kind in each.get("categories", ())
            ]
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
        if patch is None and "/" in str(kind):
            name, patch = "", name
        resource, name, client = await self._object(kind, name)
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
        resource, name, client = await self._object(kind, name)
        await client.delete_raw(
            resource, name, self._namespace_for(resource), propagation="Background"
        )

    async def wait(self, kind: Any, name: Any, until: Any, timeout_s: float | str) -> Any:
        """Wait until an object meets a condition, and return it. Raises AssertionError."""
        if until == "" and "/" in str(kind):
            name, until = "", name
        resource, name, client = await self._object(kind, name)

        def test(obj: Json | None) -> bool:
            return obj is not None and bool(until(_view(kind, obj)))

        goal = (
            waiting.Goal("in the expected state", test)
            if callable(until)
            else waiting.goal_of(until)
        )
        diagnose = partial(self._diagnose, resource, name)
        obj = await waiting.wait(
            client,
            resource,
            name,
            self._namespace_for(resource),
            goal.test,
            goal.description,
            forms.seconds(timeout_s),
            diagnose,
            goal.instead,
        )
        return _view(kind, obj)

    async def _diagnose(self, resource: Resource, name: str) -> str:
        """Return the findings of `pybernetes why` for an object, or "" if there are none."""
        from pybernetes.cli.why.report import addresses_of  # only a failed wait loads the rules
        from pybernetes.diagnosis import report

        connection = (await self.cluster.access()).connection
        addresses = addresses_of(self.cluster.spec)
        try:
            diagnosis = await report.of_object(connection, addresses, resource, name, self.name)
        except errors.NotFound:  # its creator, such as an operator, may be failing
            diagnosis = await report.of_cluster(connection, addresses, self.name)
        return "\n\n".join(report.blocks(diagnosis)) if diagnosis.findings else ""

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
        query += [("stdin", "true")] if stdin is not None else []
        stdin_bytes = None if stdin is None else stdin.encode()
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}/exec"
        result = await access.execute(path, query, stdin_bytes)
        stdout, stderr = (each.decode(errors="replace") for each in (result.stdout, result.stderr))
        if result.status.get("status") != "Success":
            causes = result.status.get("details", {}).get("causes", ())
            codes = [int(each["message"]) for each in causes if each.get("reason") == "ExitCode"]
            message = stderr or str(result.status.get("message"))
            raise CommandError(" ".join(words), codes[0] if codes else -1, stdout, message)
        return stdout

    async def kubectl(self, *arguments: forms.Word, stdin: str = "") -> str:
        """Run kubectl in this namespace and return its standard output.

        Skips the test if kubectl is not installed. Raises CommandError on a non-zero exit code.
        """
        return await self._run(
            "kubectl", forms.words("kubectl", arguments, stdin), stdin, KUBECTL_S
        )

    async def helm(self, *arguments: forms.Word, stdin: str = "") -> str:
        """Run helm in this namespace and return its standard output.

        What it installs outside the namespace, such as CRDs, is deleted after the test. Skips the
        test if helm is not installed. Raises CommandError on a non-zero exit code.
        """
        words = forms.words("helm", arguments, stdin)
        if helm.CREATING.isdisjoint(words):
            return await self._run("helm", words, stdin, HELM_S)
        client = (await self.cluster.access()).client
        namespace = helm.namespace_in(words) or self.name
        await self._exists(teardown.NAMESPACES, namespace, "")
        before = await helm.inventory(client)
        try:
            return await self._run("helm", words, stdin, HELM_S)
        finally:
            for uid, (resource, metadata) in (await helm.inventory(client)).items():
                where = metadata.get("namespace", "")
                is_new_outside = uid not in before and where != self.name
                if is_new_outside and helm.is_of_release(metadata, namespace):
                    self.created.append((resource, metadata["name"], where))

    async def _run(
        self, program: str, arguments: Sequence[str], stdin: str, timeout_s: float
    ) -> str:
        if shutil.which(program) is None:
            pytest.skip(f"{program} is not on the PATH; the other methods of pyb do not need it")
        overrides = ("HELM_KUBE", "HELM_NAMESPACE")  # they would lead to another cluster
        env = {name: value for name, value in os.environ.items() if not name.startswith(overrides)}
        result = await asyncio.to_thread(
            subprocess.run,
            (program, *arguments),
            input=stdin,
            capture_output=True,
            text=True,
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
        service = await self._name("services", service)
        spec = (await self.get("services", service))["spec"]
        ports = [
            each for each in spec["ports"] if str(port) in ("", each.get("name"), str(each["port"]))
        ]
        if not ports or spec.get("clusterIP", "None") == "None":
            requirement = f"port {port}" if port else "a cluster IP"
            raise ValueError(f"service {service} does not have {requirement}")
        if self.cluster.spec and self.cluster.spec.is_loopback_only:
            platforms.require_linux("traffic to a Service")

        def is_ready(endpoints: Json) -> bool:
            return any(each.get("addresses") for each in endpoints.get("subsets") or ())

        endpoints = await self.wait("endpoints", service, is_ready, WAIT_S)
        container = self.cluster.container
        if self.cluster.spec is not None or container:
            await self.cluster.settled(WAIT_S)  # wait until the proxy has the endpoints
        host = spec["clusterIP"]
        number = ports[0]["port"]
        if container:
            return self._listeners.enter_context(in_docker.forwarding(container, host, number))
        cluster_spec = self.cluster.spec
        run = cluster_spec.run if cluster_spec and cluster_spec.has_rootless_network else None
        if (moved := high_ports.of(run)) and (real := moved.real(host, number)) != number:
            return f"{host}:{real}"
        if run and not rootless_network.failure(run):
            return f"{host}:{rootless_network.port_on_host(number)}"
        if number < FIRST_UNPRIVILEGED_PORT and not await is_listening(host, number):
            subset = next(each for each in endpoints["subsets"] if each.get("addresses"))
            name = ports[0].get("name")
            number = next(each["port"] for each in subset["ports"] if each.get("name") == name)
            host = subset["addresses"][0]["ip"]
        return f"{host}:{number}"

    async def kubeconfig_of(self, service_account: str) -> Path:
        """Return a kubeconfig for a ServiceAccount, which is created if it does not exist."""
        resource, client = await self._find("serviceaccounts")
        service_account = await self._name("serviceaccounts", service_account)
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
        """Stop its operators; delete the namespace and what `apply` and `helm` created outside it.

        The operators first get to finalize their objects; remaining finalizers are removed.
        """
        await asyncio.to_thread(self._listeners.close)
        await teardown.close(self, keep_objects=keep_objects)

    async def pod_name(self, pod: str) -> str:
        """Return the pod for `web`, `pod/web` or `deploy/web`; of several, the healthiest."""
        resource, name, _ = await self._named("pods", pod)
        if resource.kind == "Pod":
            return name
        selector = (await self.get(pod, "")).get("spec", {}).get("selector")
        if not selector:
            raise forms.invalid("pod", pod, 'must be a pod or select pods, as "deploy/web" does')
        if not (pods := await self.list("pods", selector)):
            raise LookupError(f"{pod} has no pods; pyb.settle() waits for their creation")
        return str(max(pods, key=_health)["metadata"]["name"])

    async def _name(self, plural: str, given: str) -> str:
        """Return the name in `web` or `svc/web`, which must be of this resource."""
        resource, name, _ = await self._named(plural, given)
        if resource.plural != plural:
            raise forms.invalid("name", given, f'must be like "{name}" or "{plural}/{name}"')
        return name

    async def _named(self, default: str, given: object) -> tuple[Resource, str, ObjectsClient]:
        has_kind = isinstance(given, str) and "/" in given and "=" not in given
        return await (self._object(given, "") if has_kind else self._object(default, given))

    async def _object(self, kind: Any, name: Any) -> tuple[Resource, str, ObjectsClient]:
        kind, name = forms.target(kind, name)
        resource, client = await self._find(kind)
        return resource, forms.name_of(resource, name), client

    async def _find(self, kind: Any) -> tuple[Resource, ObjectsClient]:
        access = await self.cluster.access()
        found = forms.kind_of(kind)
        return await access.resource(found) if isinstance(found, str) else found, access.client

    def _namespace_for(self, resource: Resource, namespace: str = "") -> str:
        return (namespace or self.name) if resource.namespaced else ""


def _health(pod: Json) -> tuple[bool, ...]:
    is_ready = waiting.predicate_for("Ready")(pod)
    phase = pod["status"].get("phase")
    return (
        "deletionTimestamp" not in pod["metadata"],
        is_ready,
        phase == "Running",
        phase != "Pending",
    )


def _view(kind: Any, tree: Json) -> Any:
    """Return the object as a dict if `kind` is a string, or else as that Struct."""
    return tree if isinstance(kind, str) else msgspec.json.decode(orjson.dumps(tree), type=kind)
