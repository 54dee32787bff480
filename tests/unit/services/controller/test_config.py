import pytest

from pybernetes.component.config import ConfigError, parse
from pybernetes.services.controller.config import ALIASES, Config
from pybernetes.services.controller.core.accounts import ACCOUNTS
from pybernetes.services.controller.loops.catalogue import LOOPS


def enabled_controllers(text: str) -> list[str]:
    config = parse(Config, "pybernetes-controller", [f"--controllers={text}"], {})
    return [name for name in LOOPS if config.is_enabled(name)]


def test_controllers_flag_selects_controllers_as_in_kubernetes() -> None:
    everything = list(LOOPS)
    assert enabled_controllers("*") == everything
    assert enabled_controllers("") == []
    assert enabled_controllers("*,-deployment-controller") == [
        name for name in everything if name != "deployment"
    ]
    assert enabled_controllers("garbage-collector,namespace-controller") == [
        "namespace",
        "garbage-collector",
    ]


def test_older_names_select_the_same_controllers() -> None:
    assert enabled_controllers("garbagecollector") == ["garbage-collector"]
    assert [enabled_controllers(alias) for alias in ALIASES] == [[x] for x in ALIASES.values()]


def test_every_controller_has_a_service_account() -> None:
    assert sorted(ACCOUNTS) == sorted(LOOPS)


def test_unknown_controller_name_is_rejected() -> None:
    with pytest.raises(ConfigError, match='"-deploy" is not in the list of known controllers'):
        enabled_controllers("*,-deploy")


@pytest.mark.parametrize("flag", ["--cluster-signing-cert", "--cluster-signing-key"])
def test_signing_cert_and_key_flags_require_each_other(flag: str) -> None:
    with pytest.raises(ConfigError, match="set both or neither"):
        parse(Config, "pybernetes-controller", [f"{flag}=ca.pem"], {})
