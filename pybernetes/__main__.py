"""The entry point of the `pybernetes` command and of `python -m pybernetes`."""

import gc
import os
import sys
from collections.abc import Sequence

from pybernetes import own_process


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code."""
    # Apply the process-wide settings, such as those of gRPC, before anything else is imported.
    own_process.claim()
    if os.geteuid() == 0:
        _leave_apparmor_profile()
    from pybernetes.cli import main as cli

    gc.freeze()  # so that Python does not search the modules for garbage when it exits
    return cli.main(argv)


def _leave_apparmor_profile() -> None:
    """Leave the script's profile, which only hinders the host's root (see `apparmor_labels`)."""
    from pybernetes.linux import apparmor_labels

    if apparmor_labels.has_own_profile():
        from pybernetes.linux import users

        is_in_user_namespace = users.last_ids().uid < users.ID_MAX
        if not is_in_user_namespace:
            apparmor_labels.leave_own_profile()


if __name__ == "__main__":
    from pybernetes.linux import apparmor

    # An AppArmor profile that allows user namespaces is tied to the path of the installed script.
    # `python -m pybernetes`, as the pytest plugin runs it, would not get that profile.
    script = own_process.script()
    if script and os.path.exists(apparmor.file_for(script)):
        os.execv(script, [script, *sys.argv[1:]])
    raise SystemExit(main())
