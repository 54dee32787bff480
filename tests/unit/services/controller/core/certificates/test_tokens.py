"""Bootstrap tokens and ServiceAccount token Secrets: signing, population and deletion."""

import base64
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pybernetes.api.core_v1 import ConfigMap, Secret, ServiceAccount
from pybernetes.services.controller.core.actions import Action, Delete, Patch, RecheckAt
from pybernetes.services.controller.core.certificates import account_tokens, bootstrap

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LATER = NOW + timedelta(hours=1)


def encoded(data: dict[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}


def token(id_: str, *, key: str = "0123456789abcdef", name: str = "", **data: str) -> Secret:
    defaults = {"token-id": id_, "token-secret": key, "usage-bootstrap-signing": "true"}
    metadata = {"name": name or f"bootstrap-token-{id_}"}
    data = {part.replace("_", "-"): text for part, text in data.items()}
    return msgspec.convert({"metadata": metadata, "data": encoded(defaults | data)}, Secret)


def info(**data: str) -> ConfigMap:
    return msgspec.convert({"metadata": {"name": "cluster-info"}, "data": data}, ConfigMap)


def sign(config_map: ConfigMap, *tokens: Secret) -> list[Action]:
    return list(bootstrap.sign(bootstrap.Signatures(config_map, tokens, NOW)))


def test_expired_bootstrap_token_is_deleted() -> None:
    def clean(secret: Secret) -> list[Action]:
        return list(bootstrap.clean(bootstrap.Token(secret, NOW)))

    expired = token("aaaaaa", expiration="2025-12-31T23:59:59Z")
    bad = token("aaaaaa", expiration="?")
    assert clean(expired) == [Delete(expired)]
    assert clean(bad) == [Delete(bad)]
    assert clean(token("aaaaaa", expiration=LATER.isoformat())) == [RecheckAt(LATER)]
    assert clean(token("aaaaaa")) == []


def test_each_valid_signing_token_signs_cluster_info() -> None:
    """The expected signature comes from Kubernetes' own tests."""
    content = "Hello from the other side. I must have called a thousand times."
    good = token("joshua", key="my voice is my passcode")
    others = (
        token("aaaaaa", usage_bootstrap_signing="false"),
        token("bbbbbb", expiration="2025-12-31T23:59:59Z"),
        token("cccccc", name="bootstrap-token-dddddd"),
    )
    stale = {"kubeconfig": content, "jws-kubeconfig-aaaaaa": "x"}
    [patch] = sign(info(**stale), good, *others)
    assert isinstance(patch, Patch)
    signature = (
        "eyJhbGciOiJIUzI1NiIsImtpZCI6Impvc2h1YSJ9..VShe2taLd-YTrmWuRkcL_8QTNDHYxQIEBsAYYiIj1_8"
    )
    assert patch.tree == {
        "data": {"jws-kubeconfig-joshua": signature, "jws-kubeconfig-aaaaaa": None}
    }
    signed = {"kubeconfig": content, "jws-kubeconfig-joshua": signature}
    assert sign(info(**signed), good, *others) == []
    assert sign(info(other="x"), good) == []


ACCOUNT: ServiceAccount = msgspec.convert(
    {
        "metadata": {"name": "bot", "namespace": "ns", "uid": "a"},
        "secrets": [{"name": "held"}, {"name": "other"}],
    },
    ServiceAccount,
)


def token_secret(**data: str) -> Secret:
    metadata = {"name": "held", "namespace": "ns", "uid": "s"}
    return msgspec.convert({"metadata": metadata, "data": encoded(data)}, Secret)


def reconcile_secret(secret: Secret, account: ServiceAccount | None, token: str = "") -> list[Any]:
    observed = account_tokens.Observed(secret, account, token, "PEM")
    return list(account_tokens.reconcile(observed))


def test_token_secret_is_populated_with_ca_namespace_and_token() -> None:
    assert account_tokens.needs_token(token_secret())
    [patch] = reconcile_secret(token_secret(), ACCOUNT, "t")
    assert patch.tree["data"] == encoded({"ca.crt": "PEM", "namespace": "ns", "token": "t"})
    assert patch.tree["metadata"]["annotations"] == {
        "kubernetes.io/service-account.name": "bot",
        "kubernetes.io/service-account.uid": "a",
    }
    full = token_secret(token="t", namespace="ns", **{"ca.crt": "PEM"})
    assert not account_tokens.needs_token(full)
    assert reconcile_secret(full, ACCOUNT) == []


def test_orphaned_token_secret_and_dangling_reference_are_removed() -> None:
    assert reconcile_secret(token_secret(), None) == [Delete(token_secret())]
    [patch] = account_tokens.reconcile(account_tokens.DeletedSecret("held", ACCOUNT))
    assert isinstance(patch, Patch)
    assert patch.tree == {"secrets": [{"name": "other"}]}
