"""The extension-apiserver-authentication ConfigMap combines the CAs of all API servers."""

from pybernetes.services.apiserver.core.auth import trust


def pem(text: str) -> str:
    return f"-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"


ONE, TWO, OLD = pem("one"), pem("two"), pem("old")
OURS = trust.of_server(ONE, "kube-apiserver")


def is_good(certificate: str) -> bool:
    return "old" not in certificate


def test_the_first_server_says_all_that_is_needed() -> None:
    assert trust.combined({}, OURS, is_good) == {
        "client-ca-file": ONE,
        "requestheader-allowed-names": '["kube-apiserver"]',
        "requestheader-client-ca-file": ONE,
        "requestheader-extra-headers-prefix": '["X-Remote-Extra-"]',
        "requestheader-group-headers": '["X-Remote-Group"]',
        "requestheader-username-headers": '["X-Remote-User"]',
    }


def test_what_others_have_said_stays_and_nothing_comes_twice() -> None:
    theirs = trust.of_server(TWO + OLD, "front-proxy-client")
    before = trust.combined({}, theirs, lambda certificate: True)
    assert before["client-ca-file"] == TWO + OLD
    both = trust.combined(before, OURS, is_good)
    assert both["client-ca-file"] == both["requestheader-client-ca-file"] == TWO + ONE
    assert both["requestheader-allowed-names"] == '["front-proxy-client","kube-apiserver"]'
    assert both["requestheader-group-headers"] == '["X-Remote-Group"]'
    assert trust.combined(both, OURS, is_good) == both


def test_what_makes_no_sense_is_replaced() -> None:
    for nonsense in ("[", "{}", "7", "[7]"):
        said = {"requestheader-allowed-names": nonsense, "client-ca-file": "x", "more": "y"}
        assert trust.combined(said, OURS, is_good) == trust.combined({}, OURS, is_good)


def test_without_a_good_certificate_nothing_is_said() -> None:
    assert trust.combined({}, OURS, lambda certificate: False) == {}


def test_proxies_of_another_authority_are_trusted_too() -> None:
    ours = trust.of_server("A\n", "kube-apiserver")
    lists = {key: ["x"] for key in trust.LISTS} | {
        "requestheader-username-headers": ["x-remote-user", "X-Name"]
    }
    said = trust.with_proxies(ours, "B\n", lists)
    assert said[trust.REQUEST_HEADER_CA] == "A\nB\n"
    assert said[trust.CLIENT_CA] == "A\n"
    assert said["requestheader-allowed-names"] == '["kube-apiserver","x"]'
    assert said["requestheader-username-headers"] == '["X-Remote-User","X-Name"]'
    lists["requestheader-allowed-names"] = []
    assert trust.with_proxies(ours, "B\n", lists)["requestheader-allowed-names"] == "[]"
