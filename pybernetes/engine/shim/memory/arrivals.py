"""Finds the host's new processes, mostly without listing /proc.

The kernel gives out PIDs in ascending order, and /proc/loadavg ends with the latest one.
"""

import os

LOADAVG_BYTES_MAX = 128
RANGE_MAX = 2000
"""With more new PIDs than this, listing /proc is cheaper than trying each."""


class Arrivals:
    """Returns the PIDs that have appeared since the last call. Some are threads', or gone."""

    def __init__(self) -> None:
        self._loadavg = os.open("/proc/loadavg", os.O_RDONLY)
        self._latest_pid = self._read_latest_pid()
        self._previous_pids = range(0)
        self._listed: set[int] = set()

    def recent(self) -> list[int]:
        """Return the new PIDs cheaply. Under gVisor or lxcfs, only `listed` finds them."""
        latest_pid = self._read_latest_pid()
        new_pids = range(self._latest_pid + 1, latest_pid + 1)
        has_wrapped = latest_pid < self._latest_pid
        self._latest_pid = latest_pid
        if has_wrapped or len(new_pids) > RANGE_MAX:
            return self.listed()
        # A fork takes its PID shortly before the process exists, so each PID is returned twice.
        pids = [*self._previous_pids, *new_pids]
        self._previous_pids = new_pids
        return pids

    def listed(self) -> list[int]:
        """Return the processes that the last listing of /proc lacked."""
        previous = self._listed
        self._listed = {int(name) for name in os.listdir("/proc") if name.isdecimal()}
        return sorted(self._listed - previous)

    def forget_listing(self) -> None:
        """Make the next `listed` return all processes."""
        self._listed = set()

    def _read_latest_pid(self) -> int:
        return int(os.pread(self._loadavg, LOADAVG_BYTES_MAX, 0).split()[-1])
