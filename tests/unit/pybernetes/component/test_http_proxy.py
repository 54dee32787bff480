import pytest

from pybernetes.component.http_proxy import ProxyError, proxy_for


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, None),
        ({"HTTPS_PROXY": "proxy:3128"}, "http://proxy:3128"),
        ({"https_proxy": "https://jo:pw@proxy"}, "https://jo:pw@proxy"),
        ({"HTTPS_PROXY": "upper", "https_proxy": "lower"}, "http://upper"),
        ({"HTTPS_PROXY": "", "https_proxy": "lower"}, "http://lower"),
        ({"HTTP_PROXY": "proxy", "ALL_PROXY": "proxy"}, None),
        ({"HTTPS_PROXY": "proxy", "no_proxy": "example.com"}, None),
    ],
)
def test_proxy_is_read_from_the_variable_for_the_scheme(environment, expected) -> None:
    proxy = proxy_for("https", "example.com", 443, environment)
    assert (proxy and proxy.geturl()) == expected


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("", "localhost LOCALHOST 127.0.0.2 ::1 ::ffff:127.0.0.1", "a.test 10.0.0.1"),
        ("b.test, *", "a.test 10.0.0.1", ""),
        ("A.test", "a.test x.A.test", "xa.test test"),
        (".a.test", "x.a.test", "a.test"),
        ("*.a.test", "x.a.test", "a.test"),
        ("a.test:443,b.test:5000", "a.test x.a.test", "b.test"),
        ("10.1.2.3/8,fd00::/8", "10.9.9.9 fd00::1", "11.0.0.1 fe00::1 10.test"),
        ("10.0.0.1,10.0.0.2:443,10.0.0.3:80", "10.0.0.1 10.0.0.2", "10.0.0.3 110.0.0.1"),
        ("fd00:0::1,[fd00::2]:443,[fd00::3]:80", "fd00::1 fd00::2", "fd00::3"),
        (",:443,0.1,no/network", "", "a.test a.test. 10.0.0.1"),
    ],
)
def test_no_proxy_matching_follows_go(no_proxy: str, direct: str, proxied: str) -> None:
    environment = {"HTTPS_PROXY": "proxy", "NO_PROXY": no_proxy}
    hosts = [*direct.split(), *proxied.split()]
    assert [h for h in hosts if proxy_for("https", h, 443, environment)] == proxied.split()


@pytest.mark.parametrize("value", ["socks5://jo:secret@proxy", "jo:secret@proxy:x", "http://", "["])
def test_invalid_proxy_error_omits_the_password(value: str) -> None:
    with pytest.raises(ProxyError, match="^HTTPS_PROXY") as raised:
        proxy_for("https", "a.test", 443, {"HTTPS_PROXY": value})
    assert "secret" not in str(raised.value)
