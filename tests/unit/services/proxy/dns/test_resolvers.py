from pybernetes.services.proxy.dns.forwarder import Resolvers


def test_only_the_ip_addresses_of_a_resolv_conf_are_asked(tmp_path):
    file = tmp_path / "resolv.conf"
    file.write_bytes(
        b"# caf\xe9\rnameserver 192.0.2.9\nnameserver dns.invalid\nnameserver \xff\nnameserver\n"
        b"nameserver 192.0.2.1\r\nnameserver fe80::1%absent0 # later\n"
    )
    assert Resolvers(file, ()).addresses() == [("192.0.2.1", 53), ("fe80::1%absent0", 53)]
