"""The extension-apiserver-authentication ConfigMap combines the CAs of all API servers."""

from pybernetes.services.apiserver.core.auth import trust


def pem(text: str) -> str:
    return f"-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"


ONE = pem("one")
TWO = pem("two")
OLD = pem("old")
LOCAL_DATA = trust.of_server(ONE, "kube-apiserver")


def is_valid(certificate: str) -> bool:
    return "old" not in certificate


def test_first_server_publishes_all_keys() -> None:
    assert trust.combined({}, LOCAL_DATA, is_valid) == {
        "client-ca-file": ONE,
        "requestheader-allowed-names": '["kube-apiserver"]',
        "requestheader-client-ca-file": ONE,
        "requestheader-extra-headers-prefix": '["X-Remote-Extra-"]',
        "requestheader-group-headers": '["X-Remote-Group"]',
        "requestheader-username-headers": '["X-Remote-User"]',
    }


def test_existing_entries_are_kept_without_duplicates() -> None:
    other_server = trust.of_server(TWO + OLD, "front-proxy-client")
    before = trust.combined({}, other_server, lambda certificate: True)
    assert before["client-ca-file"] == TWO + OLD
    both = trust.combined(before, LOCAL_DATA, is_valid)
    assert both["client-ca-file"] == both["requestheader-client-ca-file"] == TWO + ONE
    assert both["requestheader-allowed-names"] == '["front-proxy-client","kube-apiserver"]'
    assert both["requestheader-group-headers"] == '["X-Remote-Group"]'
    assert trust.combined(both, LOCAL_DATA, is_valid) == both


def test_malformed_values_are_replaced() -> None:
    for malformed in ("[", "{}", "7", "[7]"):
        data = {"requestheader-allowed-names": malformed, "client-ca-file": "x", "more": "y"}
        assert trust.combined(data, LOCAL_DATA, is_valid) == trust.combined(
            {}, LOCAL_DATA, is_valid
        )


def test_nothing_is_published_without_a_valid_certificate() -> None:
    assert trust.combined({}, LOCAL_DATA, lambda certificate: False) == {}


def test_front_proxy_ca_and_headers_are_added() -> None:
    server_trust = trust.of_server("A\n", "kube-apiserver")
    lists = {key: ["x"] for key in trust.LISTS} | {
        "requestheader-username-headers": ["x-remote-user", "X-Name"]
    }
    data = trust.with_proxies(server_trust, "B\n", lists)
    assert data[trust.REQUEST_HEADER_CA] == "A\nB\n"
    assert data[trust.CLIENT_CA] == "A\n"
    assert data["requestheader-allowed-names"] == '["kube-apiserver","x"]'
    assert data["requestheader-username-headers"] == '["X-Remote-User","X-Name"]'
    lists["requestheader-allowed-names"] = []
    assert trust.with_proxies(server_trust, "B\n", lists)["requestheader-allowed-names"] == "[]"


def test_uid_headers_are_published_once_a_server_has_them() -> None:
    lists: dict[str, list[str]] = {key: [] for key in (*trust.LISTS, trust.UID_HEADERS)}
    without = trust.combined({}, trust.with_proxies(LOCAL_DATA, TWO, lists), is_valid)
    assert trust.UID_HEADERS not in without
    lists[trust.UID_HEADERS] = ["x-remote-uid", "X-Id"]
    data = trust.combined(without, trust.with_proxies(LOCAL_DATA, TWO, lists), is_valid)
    assert data[trust.UID_HEADERS] == '["X-Remote-Uid","X-Id"]'
    assert trust.combined(data, LOCAL_DATA, is_valid)[trust.UID_HEADERS] == data[trust.UID_HEADERS]
