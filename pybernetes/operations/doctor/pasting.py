"""Rewrites the commands in our advice, so that they work when the user pastes them into a shell.

That shell may lack `pybernetes` on its PATH, have another kubectl context, or need sudo.
"""

import os
import re
import shlex
import shutil
from collections.abc import Sequence
from typing import Final

from pybernetes import own_process
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.host_restrictions import FULL_PATH

_PYBERNETES: Final = re.compile(r"(^|`|[:;&] |--scope )pybernetes(?= [a-z])")
"""The word pybernetes at the start of a command. The group is the text before it.

A command starts the advice, or follows a backtick, `: `, `; `, `&& ` or systemd-run's `--scope `.
"""
_COMMAND_WITH_KUBECTL: Final = re.compile(r"(?:^|(?<=: ))(?:kubectl|sh -exc|echo) .*")
"""A command that may call kubectl: from the start of the advice, or from `: `, to the line's
end.
"""
_KUBECTL_OR_QUOTED: Final = re.compile(
    r"(?<=^sh -exc )'(?P<script>[^']*)'$"  # a script, which has commands of its own
    r"|'[^']*'"  # other quoted text, matched only so that it is skipped
    r'|"[^"]*"'
    r"|(?:^|(?<=[&;|] ))kubectl"  # the word at the start, or after `&&`, `;` or `|`
)
"""A script, quoted text to skip, or the word kubectl at the start of a command."""


def with_program(advice: str) -> str:
    """Return advice that runs `pybernetes` as the user has: with sudo, or by its path."""
    # The advice must run this installation's `pybernetes`, because an AppArmor profile for it would
    # not cover another installation on the PATH.
    own_path = own_process.script()
    if not own_path:
        return advice
    is_on_path = os.path.realpath(shutil.which("pybernetes") or "") == own_path
    if is_on_path and not is_sudo():
        return advice
    advice = _PYBERNETES.sub(
        lambda match: match[1] + shlex.join(_with_sudo_if_needed(own_path)), advice
    )
    # FULL_PATH is the text `"$(command -v pybernetes)"`, which some advice contains.
    return advice.replace(FULL_PATH, shlex.quote(own_path))


def with_kubectl(advice: str, kubectl: Sequence[str]) -> str:
    """Return advice in which the command `kubectl` is replaced by these words.

    For example, `Check it: kubectl get pods` becomes `Check it: sudo kubectl --kubeconfig FILE get
    pods`.
    """

    def rewrite_command(command: str) -> str:
        return _KUBECTL_OR_QUOTED.sub(rewrite_part, command)

    def rewrite_part(match: re.Match[str]) -> str:
        if match["script"]:
            return shlex.quote(rewrite_command(match["script"]))
        if match[0] == "kubectl":
            return shlex.join(kubectl)
        return match[0]  # quoted text stays as it is

    return _COMMAND_WITH_KUBECTL.sub(lambda match: rewrite_command(match[0]), advice)


def kubectl_for(spec: ClusterSpec) -> list[str]:
    """Return the words that run kubectl on a local cluster, whatever its current context."""
    # Imported lazily, because `doctor` must start even if the API client cannot be imported.
    from pybernetes.cluster import current

    # Plain `kubectl` will do if the user's kubeconfig already selects this cluster.
    selected = None if is_sudo() else current.of_kubeconfig()
    if selected and selected.data_dir == spec.data_dir:
        return ["kubectl"]
    return _with_sudo_if_needed("kubectl", "--kubeconfig", str(spec.kubeconfig))


def is_sudo() -> bool:
    """Return whether this is root, but the user's shell may not be."""
    return os.geteuid() == 0 and "SUDO_USER" in os.environ


def _with_sudo_if_needed(*command: str) -> list[str]:
    return ["sudo", *command] if is_sudo() else [*command]
