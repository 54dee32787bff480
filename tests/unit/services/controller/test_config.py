import pytest

from pybernetes.component.config import ConfigError, parse
from pybernetes.services.controller.config import Config
from pybernetes.services.controller.core.accounts import ACCOUNTS
from pybernetes.services.controller.loops.catalogue import LOOPS


def chosen(text: str) -> list[str]:
    config = parse(Config, "pybernetes-controller", [f"--controllers={text}"], {})
    return [name for name in LOOPS if config.is_enabled(name)]


def test_control_loops_are_chosen_as_in_kubernetes() -> None:
    everything = list(LOOPS)
    assert chosen("*") == everything
    assert chosen("") == []
    assert chosen("*,-deployment-controller") == [
        name for name in everything if name != "deployment"
    ]
    assert chosen("garbage-collector,namespace-controller") == ["namespace", "garbage-collector"]


def test_every_controller_has_a_service_account() -> None:
    assert sorted(ACCOUNTS) == sorted(LOOPS)


def test_a_control_loop_that_does_not_exist_is_named() -> None:
    with pytest.raises(ConfigError, match='"-deploy" is not in the list of known controllers'):
        chosen("*,-deploy")


@pytest.mark.parametrize("flag", ["--cluster-signing-cert", "--cluster-signing-key"])
def test_the_signing_certificate_and_its_key_need_each_other(flag: str) -> None:
    with pytest.raises(ConfigError, match="set both or neither"):
        parse(Config, "pybernetes-controller", [f"{flag}=ca.pem"], {})
