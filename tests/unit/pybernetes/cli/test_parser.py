"""Help texts, and suggestions for typing errors."""

import re

import pytest

import pybernetes
from pybernetes.cli.main import COMMANDS, main


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("start", "unknown command 'start'; did you mean up?"),
        ("stauts", "unknown command 'stauts'; did you mean status?"),
        ("token craete", "unknown command 'craete'; did you mean create?"),
        ("xyz", "unknown command 'xyz'"),
        ("up --ful1", "unrecognized arguments: --ful1; did you mean --full?"),
        ("why a --jsno", "unrecognized arguments: --jsno; did you mean --json?"),
        ("logs --folow=1", "unrecognized arguments: --folow=1; did you mean --follow?"),
        ("--verison", "unrecognized arguments: --verison; did you mean --version?"),
        ("list --full", "unrecognized arguments: --full"),
        ("--name a status", "--name must follow the command"),
        ("logs --tail=-1", "argument --tail: must be a number of lines, 0 or more: '-1'"),
    ],
)
def test_a_usage_error_names_the_closest_word(command, message, capsys, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")
    with pytest.raises(SystemExit, match="2"):
        main(command.split())
    assert capsys.readouterr().err.splitlines()[0].partition(": error: ")[2] == message


@pytest.mark.sampled
@pytest.mark.parametrize("words", [[], ["help"], ["--help"]])
def test_help_lists_each_command_once(words, capsys):
    with pytest.raises(SystemExit, match="0"):
        main(words)
    groups, _ = capsys.readouterr().out.split("\nexamples:\n")
    assert tuple(re.findall(r"(?m)^  (\w+)", groups)) == COMMANDS


@pytest.mark.parametrize("name", COMMANDS)
def test_each_command_has_help(name, capsys):
    with pytest.raises(SystemExit, match="0"):
        main(["help", name])
    assert capsys.readouterr().out.startswith(f"usage: pybernetes {name} ")


def test_version_starts_with_the_version_of_the_package(capsys):
    assert main(["version"]) == 0
    assert capsys.readouterr().out.startswith(f"pybernetes {pybernetes.__version__}\nKubernetes 1.")
