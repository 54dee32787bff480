"""Calls scheduler extenders, the user's own HTTP services.

Filters run in sequence, each on the nodes that the previous one passed; scoring is concurrent.

Source: Kubernetes pkg/scheduler/extender.go, schedule_one.go.
"""

import asyncio
import base64
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
import orjson

from pybernetes.api.core_v1 import Pod
from pybernetes.component.config import ConfigError
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.remote import Remote, RemoteError
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import Internal
from pybernetes.primitives.dataclass import dataclass

from .core import extenders as core
from .core.extenders import ExtenderResult
from .core.framework import Change, NodeInfo, PodInfo, Rejection
from .core.preemption import Preemption
from .core.settings.extenders import Extender, TlsConfig

log = get_logger("extenders")


class ExtenderError(Internal):
    """A call to an extender failed or returned an invalid response."""


@dataclass(frozen=True, slots=True)
class _ExtenderClient:
    """An extender's settings and HTTP client."""

    settings: Extender
    remote: Remote

    async def call(self, verb: str, request: Any, parse: Callable[[Any], Any]) -> Any:
        """Send a request, and return the response as parsed by `parse`. Raises ExtenderError.

        Kubernetes: `HTTPExtender.send`.
        """
        url = f"{self.settings.url_prefix.rstrip('/')}/{verb}"
        try:
            return parse(orjson.loads(await self.remote.send(url, msgspec.json.encode(request))))
        except (RemoteError, ValueError) as error:
            raise ExtenderError(f'extender "{url}": {error}') from error


class Extenders:
    """All extenders of a scheduler.

    One that is configured as `ignorable` is skipped if it fails.

    Kubernetes: `buildExtenders`.
    """

    def __init__(self, extenders: Sequence[Extender] = ()) -> None:
        """Raises ConfigError when a certificate cannot be read."""
        self._clients = [
            _ExtenderClient(settings, _http_client(index, settings))
            for index, settings in enumerate(extenders)
        ]

    @property
    def hints(self) -> dict[str, frozenset[Change]]:
        """For each extender, the cluster changes after which a pod that it rejected is retried.

        These are all kinds of change, because the scheduler cannot know what an extender looks at.
        """
        return {client.settings.url_prefix: frozenset(Change) for client in self._clients}

    async def close(self) -> None:
        """Close the connections."""
        for client in self._clients:
            await client.remote.close()

    def filters_or_scores(self, pod: Pod) -> bool:
        """Whether any extender filters or scores nodes for a pod."""
        return any(
            client.settings.filter_verb or client.settings.prioritize_verb
            for client in self._clients_for(pod)
        )

    def preempts(self, pod: Pod) -> bool:
        """Whether any extender takes part in preemption for a pod."""
        return any(client.settings.preempt_verb for client in self._clients_for(pod))

    async def evaluate(
        self, pod: Pod, nodes: Sequence[NodeInfo], totals: Mapping[str, int]
    ) -> ExtenderResult:
        """Filter and score the feasible nodes; return the combined scores and the rejections.

        `totals` has the plugins' score of each node, and is not modified. Raises ExtenderError.
        Kubernetes: `findNodesThatPassExtenders`.
        """
        rejected: dict[str, Rejection] = {}
        for client in self._clients_for(pod):
            if client.settings.filter_verb and nodes:
                rejected |= await self._filter(client, pod, nodes)
                nodes = [node for node in nodes if node.name not in rejected]
        scores = {node.name: totals[node.name] for node in nodes}
        async with asyncio.TaskGroup() as tasks:
            scoring = [
                tasks.create_task(self._prioritize(client, pod, nodes))
                for client in self._clients_for(pod)
                if client.settings.prioritize_verb and nodes
            ]
        for task in scoring:
            for name, score in task.result().items():
                if name in scores:
                    scores[name] += score
        return ExtenderResult(scores, rejected)

    async def preempt(
        self, pod: Pod, candidates: Sequence[Preemption], pods: Mapping[str, Mapping[str, PodInfo]]
    ) -> Sequence[Preemption]:
        """Return the preemption candidates that the extenders accept. Raises ExtenderError.

        `pods` holds the current pods of the candidates' nodes, by node name and then by UID.

        Kubernetes: `callExtenders`, `ProcessPreemption`.
        """
        for client in self._clients_for(pod):
            verb = client.settings.preempt_verb
            if not verb or not candidates:
                continue
            request = core.preemption_args(client.settings, pod, candidates)

            def parse(response: Any, extender: Extender = client.settings) -> Sequence[Preemption]:
                return core.parse_preemptions(extender, response, pods)

            candidates = await self._call_or_default(
                client, verb, request, parse, default=candidates
            )
        return candidates

    async def bind(self, pod: Pod, node: str) -> bool:
        """Have an extender bind a pod; return whether one did. Raises ExtenderError.

        Kubernetes: `extendersBinding`.
        """
        meta = pod.metadata
        request = {
            "PodName": meta.name,
            "PodNamespace": meta.namespace,
            "PodUID": meta.uid,
            "Node": node,
        }

        for client in self._clients_for(pod):
            verb = client.settings.bind_verb
            if verb and await self._call_or_default(
                client, verb, request, core.is_bound, default=False
            ):
                return True
        return False

    def _clients_for(self, pod: Pod) -> list[_ExtenderClient]:
        """Return the extenders that manage one of the pod's resources, or apply to all pods."""
        return [client for client in self._clients if core.is_interested(client.settings, pod)]

    async def _filter(
        self, client: _ExtenderClient, pod: Pod, nodes: Sequence[NodeInfo]
    ) -> dict[str, Rejection]:
        """Return the nodes that one extender rejects. Kubernetes: `HTTPExtender.Filter`."""
        settings = client.settings

        def parse(response: Any) -> dict[str, Rejection]:
            return core.parse_rejections(settings, response, nodes)

        request = core.extender_args(settings, pod, nodes)
        rejections: dict[str, Rejection] = await self._call_or_default(
            client, settings.filter_verb, request, parse, default={}
        )
        return rejections

    async def _prioritize(
        self, client: _ExtenderClient, pod: Pod, nodes: Sequence[NodeInfo]
    ) -> dict[str, int]:
        """Return an extender's scores; none if the call fails.

        Kubernetes: `HTTPExtender.Prioritize`.
        """
        settings = client.settings
        try:
            scores: dict[str, int] = await client.call(
                settings.prioritize_verb,
                core.extender_args(settings, pod, nodes),
                lambda response: core.parse_scores(settings, response),
            )
        except ExtenderError as error:
            log.warning("extender returned no scores", message=error.message)
            return {}
        return scores

    async def _call_or_default(
        self,
        client: _ExtenderClient,
        verb: str,
        request: Any,
        parse: Callable[[Any], Any],
        default: Any,
    ) -> Any:
        """Call an extender; if it fails and is ignorable, return `default`."""
        try:
            return await client.call(verb, request, parse)
        except ExtenderError as error:
            if not client.settings.ignorable:
                raise
            log.warning("extender ignored", message=error.message)
            return default


def _http_client(index: int, extender: Extender) -> Remote:
    """Create the HTTP client for an extender. `index` is only for the error message."""
    tls = extender.tls_config
    try:
        peer = _peer_tls(tls, enable_https=extender.enable_https)
    except (OSError, ValueError) as error:  # an SSLError is an OSError
        raise ConfigError(f"--config: extenders[{index}].tlsConfig: {error}") from error
    server_name = tls.server_name if tls is not None else ""
    return Remote(peer, extender.timeout_s, server_name=server_name or None)


def _peer_tls(tls: TlsConfig | None, *, enable_https: bool) -> PeerTls | None:
    if tls is None and not enable_https:
        return None
    tls = tls or TlsConfig()
    ca = _read_tls_setting(tls.ca_data, tls.ca_file)
    cert = _read_tls_setting(tls.cert_data, tls.cert_file)
    cert_and_key = (cert, _read_tls_setting(tls.key_data, tls.key_file)) if cert else None
    # With enableHTTPS but no CA, the server's certificate is not verified.
    is_insecure = tls.insecure or (enable_https and not (tls.ca_data or tls.ca_file))
    return PeerTls(ca, cert_and_key, is_insecure=is_insecure)


def _read_tls_setting(data: str, file: str) -> bytes:
    """Return a TLS setting that is given inline in base64, or else as a file."""
    return Path(file).read_bytes() if file and not data else base64.b64decode(data)
