"""The text of a cluster's systemd unit. Pure. Source: systemd.service(5), systemd.syntax(7)."""

from pathlib import Path
from typing import Final

from pybernetes.cluster.spec import ClusterError

REFUSED: Final = 3
"""Exit code of a service that can never start: its data directory is deleted or unsafe, or its
machine is removed or fenced."""

_TEXT: Final = """\
# Written by `pybernetes install`, and again by `pybernetes up`. Change it with `systemctl edit`.
[Unit]
Description=Pybernetes cluster in {description}/
Wants=network-online.target
After=network-online.target docker.service containerd.service crio.service
{identity}
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={python} -P -m pybernetes supervise --systemd --data-dir {directory}
# For HOME.
User=root
Restart=always
RestartSec=2
RestartPreventExitStatus={refused}
# On SIGTERM the supervisor stops the pods. If it is killed, its successor adopts them.
KillMode=process
RestartKillSignal=SIGKILL
# The node agent manages the cgroups of pods, and a pod's OOM kill must not stop the unit.
Delegate=yes
OOMPolicy=continue
TasksMax=infinity
LimitNOFILE=1048576

[Install]
WantedBy=multi-user.target
"""


def format_unit(python: str, directory: Path) -> str:
    """Return the unit file that runs the cluster in a data directory with this Python executable.

    Raises ClusterError if either path has characters that systemd does not accept.
    """
    for path in (python, str(directory)):
        if not path.isprintable():
            raise ClusterError(f"{path!r}: a systemd unit cannot name a path with such characters")
    if set(python) & set("\"'\\"):
        raise ClusterError(
            f"{python}: systemd runs no program with a quote or backslash in its path"
        )
    return _TEXT.format(
        description=str(directory).replace("%", "%%"),
        identity=identity(directory),
        python=_quote(f":{python}"),  # the prefix turns off the expansion of $NAME
        directory=_quote(str(directory)),
        refused=REFUSED,
    )


def identity(directory: Path) -> str:
    """Return the line by which a unit file is recognized as belonging to this data directory."""
    return f"RequiresMountsFor={_quote(str(directory))}"


def _quote(word: str) -> str:
    return '"' + word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%") + '"'
