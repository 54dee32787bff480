"""The commands that a message advises select the user's cluster."""

import argparse
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.cli.main import build_parser
from pybernetes.cluster import hints


@pytest.mark.parametrize(
    "text",
    [
        "run `pybernetes down@`, then `pybernetes up@ --full`",
        "pybernetes down@ && pybernetes up@",
        "`pybernetes rotate start@`, `pybernetes token@` or `pybernetes token create@ --ttl 1h`",
        "sudo '/my env/bin/pybernetes' install@",
        'sudo "$(command -v pybernetes)" install@',
        "pybernetes why@ --namespace a",
        "`pybernetes list`; pybernetes updates ~/.pybernetes up to a limit",
        "pybernetes up --name other; pybernetes up --data-dir=/other",
        "`pybernetes leave` there, `pybernetes remove a` on another, `pybernetes up@` once",
    ],
)
def test_the_flag_follows_each_command_for_this_cluster(text: str) -> None:
    flag = r"--data-dir '/\1'"
    assert hints.with_flag(text.replace("@", ""), flag) == text.replace("@", f" {flag}")


def test_the_flag_is_the_shortest_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".pybernetes").symlink_to("disk")
    directories = (".pybernetes", "disk", "disk/clusters/shop", "$a b")
    flags = [hints.flag_for(tmp_path / each) for each in directories]
    assert flags == ["", "", "--name shop", f"--data-dir '{tmp_path}/$a b'"]


def commands_with_data_dir(parser: argparse.ArgumentParser, *words: str) -> Iterator[str]:
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for word, subparser in action.choices.items():
                yield from commands_with_data_dir(subparser, *words, word)
        elif "--data-dir" in action.option_strings and action.help != argparse.SUPPRESS:
            yield " ".join(words)


def test_all_commands_that_select_a_cluster_are_known() -> None:
    assert set(commands_with_data_dir(build_parser())) == set(hints.COMMANDS)
