"""Infers a peak of anonymous memory that no sample has seen. Pure.

The kernel keeps the largest resident size of each process. That includes mapped files, which are
not charged. Page faults tell the two apart: a fault adds one anonymous page, but 16 or more pages
of a file. Wherever the counters leave a doubt, the lower estimate is used, so that a sound
container is not killed.
"""

import os
from typing import NamedTuple

from .requests import Totals

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
FAULT_AROUND_BYTES = 64 << 10
"""How much of a cached file the kernel maps for one read fault."""
SETUP_BYTES_MAX = 2 << 20
"""What a process may still use as Python after `requests.record_inherited`."""


class Sample(NamedTuple):
    """The counters of a process at one time. Sizes are in bytes."""

    resident: int = 0
    peak: int = 0
    """The largest `resident` since the last exec."""
    anonymous: int = 0
    """This includes pages that the process shares with its forks."""
    shared: int = 0
    """Mapped shared memory, and mapped files of a tmpfs."""
    writable_files: int = 0
    """The size of the shared writable mappings. Like anonymous pages, they take a fault a page."""
    faults: int = 0
    child_faults: int = 0
    """The faults of the descendants that it has reaped."""
    has_executed: bool = False
    """False for a fork that still runs its parent's program."""

    @property
    def files(self) -> int:
        return max(0, self.resident - self.anonymous)


class Unseen(NamedTuple):
    """The end of one or more processes, which lay between two samples."""

    last: Sample = Sample()
    """The last sample of the largest of them; empty if they were never sampled."""
    faults: int = 0
    """Their faults after their last samples."""

    @property
    def bytes_max(self) -> int:
        return self.last.anonymous + self.faults * PAGE_BYTES


class Largest(NamedTuple):
    """The largest sizes that any sample of a container's processes has shown."""

    peak: int = 0
    files: int = 0
    writable_files: int = 0

    def including(self, sample: Sample) -> "Largest":
        return Largest(
            peak=max(self.peak, sample.peak),
            files=max(self.files, sample.files),
            writable_files=max(self.writable_files, sample.writable_files),
        )


def peak_between(before: Sample, after: Sample) -> int:
    """Return the peak of a process between two samples; 0 if it was no new record."""
    if after.peak <= before.peak:
        return 0
    if after.has_executed and not before.has_executed:  # the exec has freed all earlier memory
        before = Sample(faults=before.faults)
    writable_files = max(before.writable_files, after.writable_files)
    growth = _anonymous_part(after.peak - before.resident, after.faults - before.faults)
    estimate = before.anonymous + max(0, growth - writable_files)
    return min(estimate, after.peak - after.files)


def peak_at_exit(totals: Totals, unseen: Unseen, *, inherited: Totals, largest: Largest) -> int:
    """Return the peak of a process that has been reaped, or of one of its descendants."""
    explained_bytes = max(inherited.peak_bytes + SETUP_BYTES_MAX, largest.peak)
    if totals.peak_bytes <= explained_bytes:
        return 0
    # A fork may have been about to exec, so its last sample proves nothing.
    last = unseen.last if unseen.last.has_executed else Sample()
    growth = _anonymous_part(totals.peak_bytes - last.resident, unseen.faults)
    estimate = last.anonymous + max(0, growth - largest.writable_files)
    return min(estimate, totals.peak_bytes - largest.files)


def _anonymous_part(growth_bytes: int, faults: int) -> int:
    """Return how much of a growth of the resident size was anonymous.

    This solves `anonymous + files = growth` and `anonymous / page + files / around = faults`.
    """
    pages_around = FAULT_AROUND_BYTES // PAGE_BYTES
    if pages_around <= 1:  # with pages of 64 KiB, the faults of files look the same
        return 0
    anonymous_bytes = (faults * FAULT_AROUND_BYTES - growth_bytes) // (pages_around - 1)
    return max(0, min(anonymous_bytes, growth_bytes))
