"""The JWT claims of ServiceAccount tokens."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.core.auth import claims as tokens
from pybernetes.services.apiserver.core.auth.claims import Claims, Ref

_NAMES = st.text("abc-123", min_size=1, max_size=8)
_REFS = st.builds(Ref, _NAMES, _NAMES)
_CLAIMS = st.builds(
    Claims,
    issuer=_NAMES,
    audiences=st.lists(_NAMES, min_size=1, max_size=3).map(tuple),
    issued_s=st.integers(0, 1 << 33),
    expires_s=st.integers(0, 1 << 33),
    id=_NAMES,
    namespace=_NAMES,
    account=_REFS,
    pod=st.none() | _REFS,
    node=st.none() | _REFS,
    secret=st.none() | _REFS,
)


@pytest.mark.core
@given(_CLAIMS)
def test_claims_round_trip(claims: Claims) -> None:
    assert tokens.read(tokens.to_payload(claims)) == claims


@pytest.mark.core
@given(_CLAIMS, st.sampled_from(["aud", "exp", "iss", "kubernetes.io", "nbf", "sub"]))
def test_missing_claim_is_rejected(claims: Claims, key: str) -> None:
    payload = tokens.to_payload(claims)
    del payload[key]
    with pytest.raises(ValueError, match="account"):
        tokens.read(payload)


@pytest.mark.parametrize("private", [None, [], "x", {"namespace": "a", "serviceaccount": "b"}])
def test_malformed_kubernetes_claims_are_rejected(private: Any) -> None:
    payload = {"iss": "x", "aud": "y", "nbf": 1, "exp": 2, "sub": "z", "kubernetes.io": private}
    with pytest.raises(ValueError, match="claims"):
        tokens.read(payload)


def test_pod_bound_token_has_pod_and_node_extras() -> None:
    claims = Claims(
        issuer="i",
        audiences=("a",),
        issued_s=1,
        expires_s=2,
        id="7",
        namespace="ns",
        account=Ref("sa", "1"),
        pod=Ref("web", "2"),
        node=Ref("node-1", ""),
    )
    assert claims.subject == "system:serviceaccount:ns:sa"
    assert dict(claims.extra) == {
        "authentication.kubernetes.io/credential-id": ("JTI=7",),
        "authentication.kubernetes.io/node-name": ("node-1",),
        "authentication.kubernetes.io/pod-name": ("web",),
        "authentication.kubernetes.io/pod-uid": ("2",),
    }
