"""Takes a running cluster through the phases of a key rotation, for `pybernetes rotate`.

1. TRUST: the new keys are trusted, and the old ones still sign.
2. SIGN: the new keys sign, and certificates and tokens are reissued. `start` ends here.
3. DROP: the old keys are no longer trusted. `finish` does this, and ends in DONE.

All machines install a phase before the next begins. Every step can be run again.
"""

import asyncio
import base64
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from pybernetes.api.core_v1 import ConfigMap, Namespace, Node, Pod, Secret, ServiceAccount
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.pki import phases, rotation_keys
from pybernetes.cluster.pki.phases import CA, DONE, DROP, SIGN, TOKEN_KEY, TRUST, State
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.contracts import node_agents
from pybernetes.machinery import errors, timestamps, well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.primitives.phrases import format_names
from pybernetes.services.controller.core.certificates import account_tokens
from pybernetes.transport.ca_bundles import CHECK_S

from .. import admin
from . import dependents
from .dependents import NAMES_MAX
from .peers import Peers

POLL_S: Final = 0.25
REPORT_AFTER_S: Final = 3.0
"""A wait that takes longer is reported."""
EXTENSION_CONFIG_MAP: Final = ("extension-apiserver-authentication", "kube-system")
"""The name and namespace of the ConfigMap with the CAs that extension API servers trust."""
_TRANSIENT: Final = (errors.Unavailable, errors.Timeout, errors.Conflict, errors.TooManyRequests)


@asynccontextmanager
async def connect(spec: ClusterSpec, timeout_s: float) -> AsyncIterator[Procedure]:
    """Yield a procedure whose client reloads the admin's certificate files as they change."""
    # Complete an interrupted installation, if any.
    await asyncio.to_thread(rotation_keys.install, spec)
    async with admin.connect(spec, field_manager="pybernetes-rotate") as client:
        yield Procedure(spec, client, timeout_s)


class Procedure:
    """One run of `pybernetes rotate`. Its methods raise ClusterError, ApiError and OSError."""

    def __init__(self, spec: ClusterSpec, client: ObjectsClient, timeout_s: float) -> None:
        self._spec = spec
        self._client = client
        self._peers = Peers(spec, client)
        self._timeout_s = timeout_s
        self._state = State()

    async def start(self, requested_keys: tuple[str, ...], default: tuple[str, ...]) -> State:
        """Begin or continue a rotation, until everything is signed by the new keys.

        `requested_keys` names the keys to rotate, such as CA and TOKEN_KEY. If it is empty, a new
        rotation uses `default`, and one in progress keeps its keys.
        """
        await self._repeat_until_done(self._synchronize)
        if self._state.phase == DONE:
            first_state = await asyncio.to_thread(
                rotation_keys.begin, self._spec, self._state, requested_keys or default
            )
            await self._enter_phase(first_state)
        state = self._state
        requests_other_keys = bool(requested_keys) and set(requested_keys) != set(state.keys)
        if state.phase == DROP or requests_other_keys:
            raise ClusterError(f"finish the current rotation first. {phases.describe(state)}")
        if state.phase == TRUST:
            if CA in state.keys:
                await self._repeat_until_done(self._check_ca_published)
            # Wait for the next whole second. Containers' start times have no fractions, and are
            # later compared with the time at which the next phase began.
            await asyncio.sleep(1 - SystemClock().now().timestamp() % 1)
            await self._advance()
        await self._reissue_tokens()
        return self._state

    async def dependents(self) -> list[str]:
        """Describe the pods, nodes and Secrets that may still need the old keys."""
        await self._repeat_until_done(self._synchronize)
        if self._state.phase == TRUST:
            raise ClusterError("the new keys do not sign yet: run `pybernetes rotate start` again")
        if self._state.phase == DONE:
            raise ClusterError("no rotation is in progress; `pybernetes rotate start` begins one")
        if self._state.phase == DROP:
            return []
        await self._reissue_tokens()
        client = self._client
        managed_nodes = await self._peers.node_names()
        nodes = (await client.list(Node)).items
        pods = (await client.list(Pod)).items
        secrets = await self.token_secrets()
        now = SystemClock().now()
        return list(dependents.find(self._state, managed_nodes, nodes, pods, secrets, now))

    async def finish(self) -> State:
        """Drop the old keys; to be called after `dependents`."""
        if self._state.phase == SIGN:
            await self._advance()
        if self._state.phase == DROP:
            await self._repeat_until_done(self._remove_extension_trust)
            # Services look for changed CAs every CHECK_S, and close the connections that they no
            # longer trust. They do not report that, so wait for one such interval.
            await asyncio.sleep(CHECK_S)
            await self._advance()
        return self._state

    async def token_secrets(self) -> list[Secret]:
        """Return the Secrets that hold a service account token."""
        secret_list = await self._client.list(
            Secret, field_selector=f"type={well_known.SERVICE_ACCOUNT_SECRET}"
        )
        return list(secret_list.items)

    async def _advance(self) -> None:
        await self._enter_phase(phases.advance(self._state, timestamps.format(SystemClock().now())))

    async def _enter_phase(self, state: State) -> None:
        """Advance all machines to the next phase."""
        await self._repeat_until_done(lambda: self._synchronize(state))

    async def _synchronize(self, proposed: State | None = None) -> str:
        """Share the rotation's state with all machines; name those that have not installed it."""
        self._state = await self._peers.synchronize(proposed)
        lagging_machines = await self._peers.behind(self._state)
        advice = "if one is down, start it, or remove it with `pybernetes remove`"
        return (
            f"machines to install the keys: {format_names(lagging_machines, NAMES_MAX)} ({advice})"
            if lagging_machines
            else ""
        )

    async def _check_ca_published(self) -> str:
        """Check that the new CA is published; containers that start in the next phase need it."""
        selector = f"metadata.name={dependents.ROOT_CA}"
        config_maps = await self._client.list(ConfigMap, field_selector=selector)
        namespaces = (await self._client.list(Namespace)).items
        active_namespaces = {
            namespace.metadata.name
            for namespace in namespaces
            if not namespace.metadata.deletion_timestamp
        }
        bundle = self._state.files["ca.crt"]
        outdated_namespaces = [
            config_map.metadata.namespace
            for config_map in config_maps.items
            if config_map.data.get("ca.crt") != bundle
        ]
        stale_namespaces = sorted(active_namespaces.intersection(outdated_namespaces))
        if not stale_namespaces:
            return ""
        names = format_names(stale_namespaces, NAMES_MAX)
        return f"the controller to update {dependents.ROOT_CA} in {names}"

    async def _reissue_tokens(self) -> None:
        if TOKEN_KEY in self._state.keys:
            await self._repeat_until_done(self._reissue_secret_tokens)
            await self._repeat_until_done(self._reissue_projected_tokens)

    async def _reissue_secret_tokens(self) -> str:
        new_key_id = dependents.key_id(self._state)
        for secret in await self.token_secrets():
            if secret.immutable or not dependents.has_old_token(secret, new_key_id):
                continue
            meta = secret.metadata
            with suppress(errors.NotFound):  # it is being deleted with its account
                issued = await self._client.create_raw(
                    ServiceAccount.resource,
                    account_tokens.request(secret),
                    meta.namespace,
                    subresource="token",
                    name=meta.annotations[well_known.SERVICE_ACCOUNT_NAME],
                )
                token = base64.b64encode(issued["status"]["token"].encode()).decode()
                precondition = {"resourceVersion": meta.resource_version}
                patch = {"metadata": precondition, "data": {"token": token}}
                await self._client.patch(Secret, meta.name, patch, meta.namespace)
        return ""

    async def _reissue_projected_tokens(self) -> str:
        """Request new tokens from every node agent; name the Ready nodes that still have old ones.

        The method `dependents` reports the nodes that are not waited for.
        """
        new_key_id = dependents.key_id(self._state)
        stale_nodes = dependents.with_old_tokens((await self._client.list(Node)).items, new_key_id)
        request = {"metadata": {"annotations": {node_agents.REFRESH_TOKENS: new_key_id}}}
        for meta in (node.metadata for node in stale_nodes):
            if meta.annotations.get(node_agents.REFRESH_TOKENS) != new_key_id:
                with suppress(errors.NotFound):
                    await self._client.patch(Node, meta.name, request)
        # Wait only for the nodes of the cluster's own machines. Any other node may run a version
        # that never reports its tokens.
        managed_nodes = await self._peers.node_names()
        pending_nodes = [
            stale_node.metadata.name for stale_node in stale_nodes if is_ready(stale_node)
        ]
        pending_nodes = sorted(managed_nodes.intersection(pending_nodes))
        if not pending_nodes:
            return ""
        return f"nodes to replace their pods' tokens: {format_names(pending_nodes, NAMES_MAX)}"

    async def _remove_extension_trust(self) -> str:
        """Remove old CAs from the extension API servers' ConfigMap, which otherwise only grows."""
        name, namespace = EXTENSION_CONFIG_MAP
        # The certificates are compared in binary (DER) form.
        dropped_cas = set(map(ssl.PEM_cert_to_DER_cert, phases.blocks(self._state.dropped)))
        with suppress(errors.NotFound):
            config_map = await self._client.get(ConfigMap, name, namespace)
            data = {
                key: "".join(
                    pem
                    for pem in phases.blocks(bundle)
                    if ssl.PEM_cert_to_DER_cert(pem) not in dropped_cas
                )
                for key, bundle in config_map.data.items()
                if key.endswith("ca-file")
            }
            patch = {
                "metadata": {"resourceVersion": config_map.metadata.resource_version},
                "data": data,
            }
            await self._client.patch(ConfigMap, name, patch, namespace)
        return ""

    async def _repeat_until_done(self, step: Callable[[], Awaitable[str]]) -> None:
        """Repeat a step until it returns an empty string. Raises ClusterError at the timeout.

        Until then, the step returns what it still waits for.
        """
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        last_reported = ""
        while True:
            try:
                awaited = await step()
            except _TRANSIENT as error:
                awaited = f"the API server: {error.message}"
            if not awaited:
                return
            waited_s = loop.time() - started_s
            if waited_s >= self._timeout_s:
                raise ClusterError(
                    f"timed out waiting for {awaited}. The cluster keeps working; run this command"
                    " again to continue"
                )
            if waited_s >= REPORT_AFTER_S and awaited != last_reported:
                print(f"Waiting for {awaited}.", flush=True)
                last_reported = awaited
            await asyncio.sleep(POLL_S)
