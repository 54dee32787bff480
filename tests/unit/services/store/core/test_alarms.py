from io import BytesIO
from typing import Any

import pytest

from pybernetes.services.store.core import snapshot
from pybernetes.services.store.core.alarms import RaisedAlarm, can_add_data
from pybernetes.services.store.core.command import (
    Alarm,
    AlarmAction,
    AlarmType,
    Command,
    Compact,
    DeleteRange,
    LeaseExpire,
    LeaseGrant,
    LeaseRenew,
    LeaseRevoke,
    Put,
    Range,
    Txn,
)
from pybernetes.services.store.core.errors import CorruptCluster, NoSpace
from pybernetes.services.store.core.state import AlarmResult, State

PUT = Put(b"k", b"v")
READ = Range(b"k")


def change(state: State, action: AlarmAction, alarm: AlarmType, member: int = 7) -> tuple[Any, ...]:
    result = state.apply(Alarm(action, member, alarm), 0).result
    assert isinstance(result, AlarmResult)
    return result.alarms


def with_alarm(alarm: AlarmType) -> State:
    state = State()
    for command in (PUT, LeaseGrant(1, 60), LeaseGrant(2, 60)):
        state.apply(command, 0)
    change(state, AlarmAction.ACTIVATE, alarm)
    return state


def result_types(state: State, *commands: Command) -> set[object]:
    return {type(state.apply(command, 0).result) for command in commands}


def test_nospace_alarm_rejects_only_writes_that_add_data() -> None:
    state = with_alarm(AlarmType.NOSPACE)
    in_either_branch = Txn((), (READ,), (Txn((), (PUT,), ()),))
    assert result_types(state, PUT, LeaseGrant(3, 60), in_either_branch) == {NoSpace}
    state.apply(Txn((), (DeleteRange(b"k"),), ()), 0)
    assert state.mvcc.get(b"k") is None
    allowed = (Compact(2), LeaseRenew(1), LeaseRevoke(1), LeaseExpire((2,)), DeleteRange(b"k"))
    assert NoSpace not in result_types(state, *allowed)


def test_corrupt_alarm_rejects_all_key_writes() -> None:
    state = with_alarm(AlarmType.CORRUPT)
    errors = result_types(
        state,
        PUT,
        DeleteRange(b"k"),
        Txn((), (PUT,), ()),
        Compact(2),
        LeaseGrant(3, 60),
        LeaseRevoke(1),
    )
    assert errors == {CorruptCluster}
    assert CorruptCluster not in result_types(state, Txn((), (READ,), ()), LeaseRenew(1))


def test_writes_resume_when_the_last_alarm_is_disarmed() -> None:
    state = with_alarm(AlarmType.NOSPACE)
    change(state, AlarmAction.ACTIVATE, AlarmType.NOSPACE, member=8)
    change(state, AlarmAction.DEACTIVATE, AlarmType.NOSPACE)
    assert result_types(state, PUT) == {NoSpace}
    change(state, AlarmAction.DEACTIVATE, AlarmType.NOSPACE, member=8)
    assert NoSpace not in result_types(state, PUT)


def test_alarm_commands_list_by_type_and_return_the_changed_alarms() -> None:
    state = State()
    space = RaisedAlarm(7, AlarmType.NOSPACE)
    corrupt = RaisedAlarm(7, AlarmType.CORRUPT)
    assert change(state, AlarmAction.ACTIVATE, AlarmType.CORRUPT) == (corrupt,)
    assert change(state, AlarmAction.ACTIVATE, AlarmType.NOSPACE) == (space,)
    assert change(state, AlarmAction.ACTIVATE, AlarmType.NOSPACE) == (space,)
    assert change(state, AlarmAction.ACTIVATE, AlarmType.NONE) == ()
    assert change(state, AlarmAction.GET, AlarmType.NONE) == (space, corrupt)
    assert change(state, AlarmAction.GET, AlarmType.CORRUPT) == (corrupt,)
    assert change(state, AlarmAction.DEACTIVATE, AlarmType.CORRUPT) == (corrupt,)
    assert change(state, AlarmAction.DEACTIVATE, AlarmType.CORRUPT) == ()


def test_alarms_are_part_of_a_snapshot() -> None:
    state = with_alarm(AlarmType.NOSPACE)
    _, restored = snapshot.decode(BytesIO(b"".join(snapshot.encode(state, 9, 4))))
    assert restored.alarms.all() == state.alarms.all() != ()
    assert result_types(restored, PUT) == {NoSpace}


@pytest.mark.parametrize("command", [PUT, LeaseGrant(1, 60), Txn((), (), (PUT,))])
def test_puts_and_lease_grants_are_subject_to_the_space_quota(command: Command) -> None:
    assert can_add_data(command)


@pytest.mark.parametrize("command", [READ, DeleteRange(b"k"), Txn((), (READ,), ()), Compact(1)])
def test_reads_deletes_and_compaction_are_exempt_from_the_space_quota(command: Command) -> None:
    assert not can_add_data(command)
