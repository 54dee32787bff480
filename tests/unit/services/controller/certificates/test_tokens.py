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
    told = {"token-id": id_, "token-secret": key, "usage-bootstrap-signing": "true"}
    metadata = {"name": name or f"bootstrap-token-{id_}"}
    data = {part.replace("_", "-"): text for part, text in data.items()}
    return msgspec.convert({"metadata": metadata, "data": encoded(told | data)}, Secret)


def info(**data: str) -> ConfigMap:
    return msgspec.convert({"metadata": {"name": "cluster-info"}, "data": data}, ConfigMap)


def sign(found: ConfigMap, *tokens: Secret) -> list[Action]:
    return list(bootstrap.sign(bootstrap.Signatures(found, tokens, NOW)))


def test_a_token_goes_when_its_time_is_up() -> None:
    def clean(secret: Secret) -> list[Action]:
        return list(bootstrap.clean(bootstrap.Token(secret, NOW)))

    over, bad = token("aaaaaa", expiration="2025-12-31T23:59:59Z"), token("aaaaaa", expiration="?")
    assert clean(over) == [Delete(over)]
    assert clean(bad) == [Delete(bad)]
    assert clean(token("aaaaaa", expiration=LATER.isoformat())) == [RecheckAt(LATER)]
    assert clean(token("aaaaaa")) == []


def test_every_good_token_signs_what_newcomers_are_told() -> None:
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


def held(**data: str) -> Secret:
    metadata = {"name": "held", "namespace": "ns", "uid": "s"}
    return msgspec.convert({"metadata": metadata, "data": encoded(data)}, Secret)


def look(secret: Secret, account: ServiceAccount | None, token: str = "") -> list[Any]:
    seen = account_tokens.Observed(secret, account, token, "PEM")
    return list(account_tokens.reconcile(seen))


def test_a_secret_gets_all_that_a_client_needs() -> None:
    assert account_tokens.needs_token(held())
    [patch] = look(held(), ACCOUNT, "t")
    assert patch.tree["data"] == encoded({"ca.crt": "PEM", "namespace": "ns", "token": "t"})
    assert patch.tree["metadata"]["annotations"] == {
        "kubernetes.io/service-account.name": "bot",
        "kubernetes.io/service-account.uid": "a",
    }
    full = held(token="t", namespace="ns", **{"ca.crt": "PEM"})
    assert not account_tokens.needs_token(full)
    assert look(full, ACCOUNT) == []


def test_a_secret_and_its_account_do_not_outlive_each_other() -> None:
    assert look(held(), None) == [Delete(held())]
    [patch] = account_tokens.reconcile(account_tokens.DeletedSecret("held", ACCOUNT))
    assert isinstance(patch, Patch)
    assert patch.tree == {"secrets": [{"name": "other"}]}
