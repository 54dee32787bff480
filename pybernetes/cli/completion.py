"""The command `pybernetes completion`, and the completions that its script requests."""

import argparse
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from pybernetes.cluster import data_dirs
from pybernetes.cluster.settings import SETTINGS
from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.inspection import logs

from .arguments import Commands, data_dir, follow_kubeconfig

PATHS = ("FILE", "DIR", "PATH", "ARCHIVE", "DESTINATION")
"""An argument is completed as a path if its metavar ends with one of these."""


def add_command(commands: Commands) -> None:
    parser = commands.add("completion", _completion, "Print a shell's completion script.")
    shells = ("bash", "zsh", "fish")
    parser.add_argument("shell", choices=shells, metavar="SHELL", help="bash, zsh or fish")
    parser.examples = (
        'eval "$(pybernetes completion bash)"   # in ~/.bashrc',
        'eval "$(pybernetes completion zsh)"    # in ~/.zshrc, after compinit',
        "pybernetes completion fish | source    # in ~/.config/fish/config.fish",
    )


def _completion(arguments: argparse.Namespace) -> int:
    from argcomplete.shell_integration import shellcode

    print(shellcode(["pybernetes"], use_defaults=False, shell=arguments.shell))
    return 0


def complete(parser: argparse.ArgumentParser) -> None:
    """Send the completions of the shell's command line to the script, and exit."""
    from argcomplete import autocomplete

    completer: Any = _complete_value  # argcomplete accepts a function, though its types say not
    autocomplete(parser, always_complete_options=False, default_completer=completer)


def _complete_value(
    prefix: str, action: argparse.Action, parsed_args: argparse.Namespace, **context: Any
) -> Iterable[str]:
    """Return the candidates for an argument: paths, clusters, services or a setting's choices."""
    from argcomplete.completers import FilesCompleter

    if str(action.metavar).endswith(PATHS):
        return list(
            FilesCompleter()(prefix=prefix, action=action, parsed_args=parsed_args, **context)
        )
    with suppress(ClusterError, OSError):  # stay silent; running the command shows the error
        if action.option_strings == ["--name"]:
            return [cluster.name for cluster in data_dirs.find() if cluster.name]
        if action.dest == "service":
            follow_kubeconfig(parsed_args)  # selects the same cluster as the command would
            return logs.services(data_dir(parsed_args) / "logs")
    return SETTINGS[action.dest].choices if action.dest in SETTINGS else ()
