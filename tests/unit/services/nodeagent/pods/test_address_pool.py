"""The addresses that a node's pods get after a reboot."""

from pybernetes.services.nodeagent.pods.addresses import AddressPool


def test_addresses_from_before_the_reboot_are_used_last():
    pool = AddressPool("10.0.0.0/29")
    pool.avoid(["10.0.0.2", "10.0.0.4", ""])
    hosts = [pool.take(uid).removeprefix("10.0.0.") for uid in "abcde"]
    assert hosts == ["3", "5", "6", "2", "4"]


def test_released_address_is_not_reused_while_avoided_ones_are_free():
    pool = AddressPool("10.0.0.0/29")
    pool.avoid(["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"])
    hosts = []
    for uid in "abcdef":
        hosts.append(pool.take(uid).removeprefix("10.0.0."))
        pool.release(uid)
    assert hosts == ["6", "2", "3", "4", "5", "6"]
