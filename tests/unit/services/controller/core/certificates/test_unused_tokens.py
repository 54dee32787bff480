"""Legacy ServiceAccount tokens: invalidated after an unused year, and deleted a year later."""

from datetime import UTC, date, datetime
from typing import Any

import msgspec

from pybernetes.api.core_v1 import Secret
from pybernetes.machinery import well_known
from pybernetes.services.controller.core.actions import Action, Delete, Patch, RecheckAt
from pybernetes.services.controller.core.certificates import unused_tokens

NOW = datetime(2026, 6, 1, tzinfo=UTC)
LATER = RecheckAt(NOW + unused_tokens.CHECK_AFTER)


def secret(created: str = "2020-01-01T00:00:00Z", **labels: str) -> Secret:
    label_keys = {"used": well_known.TOKEN_LAST_USED, "invalid": well_known.TOKEN_INVALID_SINCE}
    labeled = {label_keys[key]: day for key, day in labels.items()}
    metadata = {"name": "t", "creationTimestamp": created, "labels": labeled}
    return msgspec.convert({"metadata": metadata}, Secret)


def reconcile(token_secret: Secret, **more: Any) -> list[Action]:
    fields = {"is_named": True, "is_mounted": False, "tracked_since": date(2021, 1, 1), **more}
    return list(unused_tokens.reconcile(unused_tokens.Observed(token_secret, now=NOW, **fields)))


def test_unused_token_is_invalidated_then_deleted_a_year_later() -> None:
    patch, recheck = reconcile(secret(used="2025-05-01"))
    assert isinstance(patch, Patch)
    assert patch.tree == {"metadata": {"labels": {well_known.TOKEN_INVALID_SINCE: "2026-06-01"}}}
    assert recheck == LATER
    assert reconcile(secret(invalid="2025-06-02")) == [LATER]
    old = secret(invalid="2025-05-31")
    assert reconcile(old) == [Delete(old, is_versioned=True)]


def test_token_that_may_be_in_use_is_kept() -> None:
    assert reconcile(secret(used="2025-06-01")) == [LATER]
    assert reconcile(secret(used="some day")) == [LATER]
    assert reconcile(secret("2026-01-01T00:00:00Z")) == [LATER]
    assert reconcile(secret(), is_mounted=True) == [LATER]
    assert reconcile(secret(), tracked_since=date(2026, 1, 1)) == [LATER]


def test_manually_created_or_untracked_token_is_ignored() -> None:
    assert reconcile(secret(), is_named=False) == []
    assert reconcile(secret(), tracked_since=None) == []
