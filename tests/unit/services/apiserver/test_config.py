import pytest

from pybernetes.component.config import ConfigError, parse
from pybernetes.services.apiserver.config import Config
from pybernetes.services.apiserver.settings import worker_count


def read(flags: str = "", **environ: str) -> Config:
    variables = {f"PYBERNETES_APISERVER_{name}": value for name, value in environ.items()}
    return parse(Config, "pybernetes-apiserver", flags.split(), variables)


@pytest.mark.parametrize(
    ("upstream_name", "own_name", "value"),
    [
        ("client-ca-file", "tls-ca", "a.pem"),
        ("tls-cert-file", "tls-cert", "a.pem"),
        ("tls-private-key-file", "tls-key", "a.pem"),
        ("etcd-cafile", "etcd-ca", "a.pem"),
        ("etcd-certfile", "etcd-cert", "a.pem"),
        ("etcd-keyfile", "etcd-key", "a.pem"),
        ("token-auth-file", "token-file", "a.csv"),
        ("service-account-signing-key-file", "service-account-key", "a.pem"),
        ("service-cluster-ip-range", "service-cidr", "10.0.0.0/24"),
        ("service-node-port-range", "node-port-range", "20000-20100"),
    ],
)
def test_kube_apiservers_flag_names_are_aliases(
    upstream_name: str, own_name: str, value: str
) -> None:
    expected = read(f"--{own_name}={value}")
    assert expected != read()
    assert read(f"--{upstream_name}={value}") == read(f"--{upstream_name} {value}") == expected
    for flag in (upstream_name, own_name):
        assert read(**{flag.replace("-", "_").upper(): value}) == expected


def test_kube_apiserver_value_formats_are_accepted() -> None:
    config = read(
        "--bind-address=0.0.0.0 --secure-port=8443 --etcd-compaction-interval=1m30s"
        " --etcd-servers=https://a:2379,https://b:2379/ --etcd-cafile=ca.pem"
        " --service-node-port-range=20000+100"
    )
    assert (config.listen, config.advertise_port) == ("0.0.0.0:8443", 8443)
    assert config.compaction_interval_s == 90
    assert config.etcd_servers == ("a:2379", "b:2379")
    assert config.node_ports == (20_000, 20_100)
    assert read("--bind-address=::1").listen == "[::1]:6443"
    assert read("--secure-port=8443 --advertise-port=443").advertise_port == 443
    assert read("--service-node-port-range=20000").node_ports == (20_000, 20_000)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--etcd-servers=https://a:2379", "https requires --etcd-ca"),
        ("--etcd-servers=http://a:2379 --etcd-cafile=a", "http cannot be used with --etcd-ca"),
        ("--service-cluster-ip-range=10.0.0.0/16,10.1.0.0/16", "at most one range of each"),
        ("--service-cluster-ip-range=ten", "--service-cidr: Invalid value: 'ten'"),
        ("--service-node-port-range=a-b", "--node-port-range: Invalid value: 'a-b'"),
        ("--listen=6443", "--listen: Invalid value: '6443': must be host:port"),
        ("--etcd-servers=store", "--etcd-servers: Invalid value: 'store': must be host:port"),
        ("--secure-port=0", "--secure-port: Invalid value: 0"),
        ("--bind-address=here", "--bind-address: Invalid value: 'here'"),
        ("--etcd-compaction-interval=-1s", "--etcd-compaction-interval: Invalid value: '-1s'"),
    ],
)
def test_an_invalid_value_is_rejected_with_its_flag(flags: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        read(flags)


def test_env_var_and_its_alias_must_not_conflict() -> None:
    with pytest.raises(ConfigError, match="TOKEN_FILE and .*TOKEN_AUTH_FILE are the same setting"):
        read(TOKEN_FILE="a", TOKEN_AUTH_FILE="b")


def test_several_workers_need_tls_and_one_signing_key() -> None:
    with pytest.raises(ConfigError, match="--tls-cert and --service-account-key"):
        read("--workers=2 --tls-cert=a.pem")
    assert read("--workers=2 --tls-cert=a.pem --service-account-key=b.pem").workers == 2


@pytest.mark.parametrize(
    ("cpus", "cpu_max", "workers"),
    [(1, "", 1), (6, "max 100000", 3), (64, "", 4), (64, "450000 100000", 2), (8, "1 100000", 1)],
)
def test_the_automatic_number_of_workers_is_half_of_the_usable_cpus(
    cpus: int, cpu_max: str, workers: int
) -> None:
    assert worker_count.for_cpus(cpus, cpu_max) == workers


@pytest.mark.parametrize("address", ["0.0.0.0", "169.254.0.1", "ff02::1"])
def test_unreachable_advertise_address_is_refused_from_1_37_on(address: str) -> None:
    flag = f"--advertise-address={address}"
    assert read(flag).advertise_address == address
    assert read(f"{flag} --emulated-version=1.37 --endpoint-reconciler-type=none")
    assert read("--advertise-address=::1 --emulated-version=1.37")
    with pytest.raises(ConfigError, match=r"--advertise-address: Invalid value: .* may not be"):
        read(f"{flag} --emulated-version=1.37")
