"""Settings: flag over environment over default, and clear errors."""

import dataclasses
from dataclasses import dataclass
from pathlib import Path

import pytest

from pybernetes.component.config import ConfigError, describe, option, parse


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """Flags of a test."""

    listen: str = option("127.0.0.1:1", "where")
    name: str = option(dataclasses.MISSING, "who")  # type: ignore[arg-type]
    count: int = option(3, "how many", minimum=0, maximum=9)
    delay_s: float = option(0.5, "how long")
    leader_elect: bool = option(True, "whether")
    tls_ca: Path | None = option(None, "whom to trust")
    members: tuple[str, ...] = option((), "who else")
    token: str = option("", "secret", secret=True)


def read(*argv: str, **environ: str) -> Config:
    return parse(Config, "pybernetes-test", argv, environ)


def test_flag_overrides_environment_which_overrides_default() -> None:
    assert read("--name=a").count == 3
    assert read("--name=a", PYBERNETES_TEST_COUNT="4").count == 4
    assert read("--name=a", "--count=5", PYBERNETES_TEST_COUNT="4").count == 5


def test_every_setting_type_is_parsed() -> None:
    config = read(
        "--name=a", "--delay-s=2", "--leader-elect=false", "--tls-ca=/ca", "--members=a, b"
    )
    assert (config.delay_s, config.leader_elect) == (2.0, False)
    assert (config.tls_ca, config.members) == (Path("/ca"), ("a", "b"))
    assert read("--name=a", "--leader-elect").leader_elect is True


@pytest.mark.parametrize(
    ("argv", "environ", "message"),
    [
        ((), {}, "--name: Required value"),
        (("--name=a", "--count=x"), {}, "--count: Invalid value: 'x': must be an integer"),
        (("--name=a", "--count=-1"), {}, "--count: Invalid value: -1: must be at least 0"),
        (("--name=a", "--count=10"), {}, "--count: Invalid value: 10: must be at most 9"),
        (("--name=a", "--delay-s=nan"), {}, "--delay-s: Invalid value: nan: must be a number"),
        (("--name=a", "--leader-elect=maybe"), {}, "--leader-elect: Invalid value: 'maybe'"),
        (("--name=a", "--unknown=1"), {}, "unrecognized arguments: --unknown=1"),
        (("--name=a",), {"PYBERNETES_TEST_COUTN": "1"}, "PYBERNETES_TEST_COUTN: unknown setting"),
    ],
)
def test_invalid_setting_is_named_in_the_error(
    argv: tuple[str, ...], environ: dict[str, str], message: str
) -> None:
    with pytest.raises(ConfigError) as error:
        read(*argv, **environ)
    assert message in str(error.value)


def test_secret_setting_is_hidden_in_the_description() -> None:
    description = describe(read("--name=a", "--token=hunter2"))
    assert description["token"] == "<hidden>"
    assert description["count"] == "3"


@pytest.mark.parametrize("last", [["--members=c"], ["--members", "c"]])
def test_repeated_list_flags_accumulate_and_scalar_flags_keep_the_last_value(
    last: list[str],
) -> None:
    config = read("--name=a", "--members=a,b", "--name=b", *last, PYBERNETES_TEST_MEMBERS="x")
    assert (config.name, config.members) == ("b", ("a", "b", "c"))
