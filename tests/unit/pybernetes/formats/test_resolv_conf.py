from pybernetes.formats import resolv_conf
from pybernetes.formats.resolv_conf import Resolver
from tests.support.host_files import RESOLV_CONF


def test_the_carriage_return_of_wsl_is_no_part_of_a_search_domain():
    assert resolv_conf.parse(RESOLV_CONF) == Resolver(
        servers=("192.0.2.1",), searches=("a.example", "b.example"), options=("ndots:2",)
    )
