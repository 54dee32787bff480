"""Finds the objects that still depend on the old keys, as far as the API shows them. Pure.

`pybernetes rotate finish` ends the trust in the old keys, which would break the objects found here.
"""

import base64
import hashlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

import orjson
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from pybernetes.api.core_v1 import Node, Pod, Secret
from pybernetes.cluster.pki.phases import CA, SIGN, TOKEN_KEY, State, blocks
from pybernetes.contracts import local_volumes, node_agents
from pybernetes.machinery import timestamps
from pybernetes.primitives.phrases import format_names
from pybernetes.rules import node_labels

ROOT_CA: Final = "kube-root-ca.crt"
TOKEN_RELOAD: Final = timedelta(minutes=2)
"""The time for a new token to take effect: clients reload it within a minute, plus time to write
the file.
"""
NAMES_MAX: Final = 10


def key_id(state: State) -> str:
    """Return the ID (`kid`) of the key that signs tokens, which is the first in sa.key."""
    signing_pem = blocks(state.files["sa.key"])[0]
    key = serialization.load_pem_private_key(signing_pem.encode(), password=None)
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    digest = hashlib.sha256(key.public_key().public_bytes(serialization.Encoding.DER, form))
    return base64.urlsafe_b64encode(digest.digest()).rstrip(b"=").decode()


def has_old_token(secret: Secret, new_key_id: str) -> bool:
    """Return whether a token Secret holds a token that another key signed."""
    with suppress(ValueError, KeyError, TypeError):  # no token yet, or not a JWT
        header = base64.b64decode(secret.data["token"]).partition(b".")[0]
        return bool(orjson.loads(base64.urlsafe_b64decode(header + b"=="))["kid"] != new_key_id)
    return False


def has_agent(node: Node) -> bool:
    """Return whether a Node belongs to a Pybernetes node agent, and is not simulated."""
    meta = node.metadata
    # Our agents are recognized by their annotation for the directory of local volumes.
    return node_labels.SIMULATED not in meta.labels and local_volumes.ROOT in meta.annotations


def with_old_tokens(nodes: Iterable[Node], new_key_id: str) -> list[Node]:
    """Return the Nodes that have not reported that their pods have new tokens."""
    return [
        node
        for node in nodes
        if has_agent(node)
        and node.metadata.annotations.get(node_agents.TOKENS_REFRESHED) != new_key_id
    ]


def find(
    state: State,
    own_nodes: Iterable[str],
    nodes: Sequence[Node],
    pods: Sequence[Pod],
    secrets: Sequence[Secret],
    now: datetime,
) -> Iterator[str]:
    """Yield a sentence for each kind of object that still depends on an old key.

    `own_nodes` names the nodes whose certificates the rotation itself reissues.
    """
    assert state.phase == SIGN
    signing_since = timestamps.parse(state.since)
    if CA in state.keys:
        if stale := _joined_with_old_ca(state, set(own_nodes), nodes):
            yield (
                "Nodes that joined with a bootstrap kubeconfig, whose agent and proxy have the old"
                f" CA: {format_names(stale, NAMES_MAX)}."
                " Join them again with a new `pybernetes token`."
            )
        stale = [
            _namespaced_name(pod)
            for pod in pods
            if _mounts_ca(pod) and _has_started_before(pod, signing_since)
        ]
        if stale:
            yield (
                f"Pods that started before {state.since}, and may have read ca.crt only once:"
                f" {format_names(stale, NAMES_MAX)}. Restart those that call the API."
            )
    if TOKEN_KEY in state.keys:
        new_key_id = key_id(state)
        if stale := [node.metadata.name for node in with_old_tokens(nodes, new_key_id)]:
            yield (
                "Nodes that have not replaced their pods' tokens:"
                f" {format_names(stale, NAMES_MAX)}."
                " Start or upgrade their agents, or delete the Nodes."
            )
        if stale := [
            _namespaced_name(secret) for secret in secrets if has_old_token(secret, new_key_id)
        ]:
            yield (
                f"Immutable Secrets with an old token: {format_names(stale, NAMES_MAX)}."
                " Create them again."
            )
        stale = [
            _namespaced_name(pod)
            for pod in pods
            if _mounts_token(pod) and _has_started_before(pod, signing_since)
        ]
        if stale and now < signing_since + TOKEN_RELOAD:
            yield (
                f"Pods that may not have read their new token yet:"
                f" {format_names(stale, NAMES_MAX)}."
                f" Wait until {timestamps.format(signing_since + TOKEN_RELOAD)}."
            )


def _joined_with_old_ca(state: State, own_nodes: set[str], nodes: Iterable[Node]) -> list[str]:
    """Return the names of the other nodes whose agents do not report the new CA."""
    new_ca = x509.load_pem_x509_certificate(state.files["ca.crt"].encode())
    new_ca_name = new_ca.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)[0].value
    return [
        node.metadata.name
        for node in nodes
        if has_agent(node)
        and node.metadata.name not in own_nodes
        and node.metadata.annotations.get(node_agents.CA) != new_ca_name
    ]


def _mounts_ca(pod: Pod) -> bool:
    volumes = pod.spec.volumes
    sources = [
        source for volume in volumes if volume.projected for source in volume.projected.sources
    ]
    config_maps = [
        *(source.config_map for source in sources),
        *(volume.config_map for volume in volumes),
    ]
    return any(config_map is not None and config_map.name == ROOT_CA for config_map in config_maps)


def _mounts_token(pod: Pod) -> bool:
    projected = (volume.projected for volume in pod.spec.volumes if volume.projected)
    return any(source.service_account_token for volume in projected for source in volume.sources)


def _has_started_before(pod: Pod, cutoff: datetime) -> bool:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    running = (status.state.running for status in statuses if status.state and status.state.running)
    return any(state.started_at and state.started_at < cutoff for state in running)


def _namespaced_name(obj: Pod | Secret) -> str:
    return f"{obj.metadata.namespace}/{obj.metadata.name}"
