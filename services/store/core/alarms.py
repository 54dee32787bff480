"""etcd alarms, which are part of the replicated state and so known to all members. Pure.

While an alarm is active, every member rejects the same commands: NOSPACE rejects those that add
data, CORRUPT those that modify keys. As in etcd, reads outside transactions are still served.
"""

from enum import IntEnum
from typing import NamedTuple

from .check import is_write
from .command import (
    Alarm,
    AlarmAction,
    AlarmType,
    As,
    Command,
    Compact,
    DeleteRange,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Txn,
)
from .errors import CorruptCluster, NoSpace, StoreError


class RaisedAlarm(NamedTuple):
    """An active alarm and the member that it refers to."""

    member: int
    alarm: AlarmType


class Severity(IntEnum):
    """How far the active alarms restrict the store."""

    NORMAL = 0
    CAPPED = 1  # by NOSPACE
    CORRUPT = 2


class Alarms:
    """The set of active alarms."""

    def __init__(self, raised: tuple[tuple[int, int], ...] = ()) -> None:
        self._active = {RaisedAlarm(member, AlarmType(alarm)): None for member, alarm in raised}

    def all(self, alarm: AlarmType = AlarmType.NONE) -> tuple[RaisedAlarm, ...]:
        """Return the active alarms, sorted; filtered by type unless it is NONE."""
        matches_all = alarm == AlarmType.NONE
        return tuple(
            sorted(raised for raised in self._active if matches_all or raised.alarm == alarm)
        )

    def has(self, request: Alarm) -> bool:
        """Return whether the alarm named in a command is active."""
        return RaisedAlarm(request.member, request.alarm) in self._active

    def change(self, request: Alarm) -> tuple[RaisedAlarm, ...]:
        """Apply an alarm command and return the affected alarms."""
        alarm = RaisedAlarm(request.member, request.alarm)
        match request.action:
            case AlarmAction.GET:
                return self.all(request.alarm)
            case AlarmAction.ACTIVATE if request.alarm is not AlarmType.NONE:
                self._active[alarm] = None
                return (alarm,)
            case AlarmAction.DEACTIVATE if alarm in self._active:
                del self._active[alarm]
                return (alarm,)
        return ()

    @property
    def severity(self) -> Severity:
        """The severity of the most restrictive active alarm."""
        types = {raised.alarm for raised in self._active}
        if AlarmType.CORRUPT in types:
            return Severity.CORRUPT
        return Severity.CAPPED if AlarmType.NOSPACE in types else Severity.NORMAL


def can_add_data(command: Command) -> bool:
    """Return whether any branch of a command can add data, and so needs space."""
    if isinstance(command, As):  # a command wrapped with the user who sent it
        return can_add_data(command.command)
    if isinstance(command, Txn):
        return any(map(can_add_data, (*command.success, *command.failure)))
    return isinstance(command, Put | LeaseGrant)


def refusal(severity: Severity, command: Command) -> StoreError | None:
    """Return the error with which active alarms reject a command, or None."""
    if severity is Severity.CORRUPT:
        if isinstance(command, Txn):
            return CorruptCluster() if is_write(command) else None
        is_refused = isinstance(command, Put | DeleteRange | Compact | LeaseGrant | LeaseRevoke)
        return CorruptCluster() if is_refused else None
    if severity is Severity.CAPPED and can_add_data(command):
        return NoSpace()
    return None
