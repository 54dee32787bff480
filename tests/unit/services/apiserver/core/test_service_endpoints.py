import pytest

from pybernetes.services.apiserver.core.service_endpoints import endpoints_of


def test_component_endpoints_flag_is_parsed() -> None:
    parsed = endpoints_of(("kube-proxy=127.0.0.1:1234", "kube-scheduler=10.0.0.1:2"))
    assert parsed == {"kube-proxy": ("127.0.0.1", 1234), "kube-scheduler": ("10.0.0.1", 2)}


@pytest.mark.parametrize("setting", ["kube-proxy", "kube-proxy=:1", "etcd=h:1", "kube-proxy=h:x"])
def test_invalid_component_endpoint_is_rejected(setting: str) -> None:
    with pytest.raises(ValueError, match=f"--component-endpoints: Invalid value: '{setting}'"):
        endpoints_of((setting,))
