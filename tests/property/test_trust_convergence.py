"""CSRs, tokens and aggregated ClusterRoles converge despite faults."""

import base64
from collections.abc import Iterator
from datetime import timedelta
from functools import cache
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.api.core_v1 import ConfigMap, Secret, ServiceAccount
from pybernetes.api.rbac_v1 import ClusterRole
from pybernetes.cluster.pki.issuer import make_ca
from pybernetes.component.clock import FakeClock
from pybernetes.machinery import timestamps, well_known
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.certificates import (
    account_tokens,
    approval,
    bootstrap,
    cleaning,
    signing,
)
from pybernetes.services.controller.core.policy import clusterroles
from tests.support.certificate_requests import request_tree
from tests.support.controller_world import Faults, Loop, View, World


@cache
def signing_ca() -> signing.SigningCa:
    with TemporaryDirectory() as directory:
        make_ca(Path(directory), FakeClock())
        cert, key = (Path(directory) / name for name in ("ca.crt", "ca.key"))
        return signing.SigningCa(cert.read_bytes(), key.read_bytes())


def approve(view: View, csr: CertificateSigningRequest) -> Iterator[Action]:
    if approval.is_pending(csr) and approval.sufficient_permissions(csr):
        yield from approval.reconcile(approval.Observed(csr, "nodeclient", view.now))


def sign(view: View, csr: CertificateSigningRequest) -> Iterator[Action]:
    return signing.reconcile(signing.Observed(csr, signing_ca(), 1, view.now))


def clean(view: View, csr: CertificateSigningRequest) -> Iterator[Action]:
    return cleaning.reconcile(cleaning.Observed(csr, view.now))


def sign_cluster_info(view: View, info: ConfigMap) -> Iterator[Action]:
    tokens = tuple(
        each for each in view.all(Secret) if each.type == well_known.BOOTSTRAP_TOKEN_SECRET
    )
    return bootstrap.sign(bootstrap.Signatures(info, tokens, view.now))


def reconcile_token(view: View, token_secret: Secret) -> Iterator[Action]:
    if token_secret.type == well_known.BOOTSTRAP_TOKEN_SECRET:
        yield from bootstrap.clean(bootstrap.Token(token_secret, view.now))
        return
    account = view.get(ServiceAccount, "bot")
    token = "t" if account_tokens.needs_token(token_secret) else ""
    yield from account_tokens.reconcile(
        account_tokens.Observed(token_secret, account, token, "PEM")
    )


def aggregate(view: View, role: ClusterRole) -> Iterator[Action]:
    return clusterroles.reconcile(clusterroles.Observed(role, tuple(view.all(ClusterRole))))


LOOPS = (
    *(Loop(CertificateSigningRequest, each) for each in (approve, sign, clean)),
    Loop(ConfigMap, sign_cluster_info),
    Loop(Secret, reconcile_token),
    Loop(ClusterRole, aggregate),
)
TOKEN_TTL_S = 100


def world_of(edits: list[int]) -> World:
    world = World(LOOPS)
    kubelet = "kube-apiserver-client-kubelet"
    usages = ["digital signature", "client auth"]
    node = request_tree("system:node:n", "system:nodes", signer=kubelet, usages=usages)
    world.create(CertificateSigningRequest, node)
    world.create(ServiceAccount, {"metadata": {"name": "bot"}})
    world.create(Secret, {"metadata": {"name": "held"}, "type": well_known.SERVICE_ACCOUNT_SECRET})
    expiration = timestamps.format(world.now + timedelta(seconds=TOKEN_TTL_S))
    data = {"token-id": "aaaaaa", "token-secret": "s", "usage-bootstrap-signing": "true"}
    data["expiration"] = expiration
    encoded = {key: _base64(text) for key, text in data.items()}
    metadata = {"name": "bootstrap-token-aaaaaa"}
    world.create(
        Secret, {"metadata": metadata, "type": well_known.BOOTSTRAP_TOKEN_SECRET, "data": encoded}
    )
    world.create(ConfigMap, {"metadata": {"name": "cluster-info"}, "data": {"kubeconfig": "x"}})
    rule = {"clusterRoleSelectors": [{"matchLabels": {"part": "yes"}}]}
    world.create(ClusterRole, {"metadata": {"name": "whole"}, "aggregationRule": rule})
    for number in edits:
        labels = {"part": "yes" if number % 3 else "no"}
        rules = [{"verbs": ["get"], "resources": [f"r{number}"]}]
        world.create(
            ClusterRole, {"metadata": {"name": f"part-{number}", "labels": labels}, "rules": rules}
        )
    return world


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def final_state(world: World) -> Any:
    node = world.get(CertificateSigningRequest, "n")
    return (
        node and ([each.type for each in node.status.conditions], bool(node.status.certificate)),
        sorted((each.metadata.name, sorted(each.data)) for each in world.all(Secret)),
        sorted(world.one(ConfigMap, "cluster-info").data),
        sorted(rule.resources for rule in world.one(ClusterRole, "whole").rules),
    )


@pytest.mark.core
@settings(max_examples=40, deadline=None)
@given(
    st.lists(st.integers(0, 9), max_size=4, unique=True),
    st.integers(0, 10_000),
    st.lists(st.integers(0, 2), max_size=20),
)
def test_csrs_tokens_and_cluster_roles_converge_despite_faults(
    parts: list[int], seed: int, crashes: list[int]
) -> None:
    world = world_of(parts)
    faults = Faults(crashes, Random(seed).choices((0, 1, 4), (2, 1, 1), k=100))
    issued = (["Approved"], True)
    held = ("held", ["ca.crt", "namespace", "token"])
    token = ("bootstrap-token-aaaaaa", sorted(world.one(Secret, "bootstrap-token-aaaaaa").data))
    rules = sorted((f"r{number}",) for number in parts if number % 3)
    for span, expected in (
        (0, (issued, [token, held], ["jws-kubeconfig-aaaaaa", "kubeconfig"])),
        (TOKEN_TTL_S, (issued, [held], ["kubeconfig"])),
        (24 * 3600, (None, [held], ["kubeconfig"])),
    ):
        world.now += timedelta(seconds=span)
        world.settle(faults)
        world.settle()
        assert world.round() == 0
        assert final_state(world) == (*expected, rules)
