from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations.backup import takeover
from pybernetes.operations.machines import core
from pybernetes.operations.machines.core import Machine, Report
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

SPEC = ClusterSpec(Path("/c"), machine="a", api_address="10.0.0.1")


def machine(name, host, *, is_control_plane=True, **fields):
    report = Report(address=f"10.0.0.{host}", api_port=6443, port=6445, peer_port=2380)
    fields = {"state": core.MEMBER, "subnet": host, **fields}
    return Machine(name=name, is_control_plane=is_control_plane, report=report, **fields)


ROSTER = {
    "a": machine("a", 1),
    "b": machine("b", 2),
    "c": machine("c", 3),
    "w": machine("w", 4, is_control_plane=False),
}


def summary(changes):
    return {id: (each.state, each.unfenced) for id, each in changes.items()}


def test_restored_machine_replaces_old_members_and_servers_must_rejoin():
    assert summary(core.register(ROSTER, "new", machine("b", 1, epoch=5))) == {
        "new": (core.MEMBER, ""),
        "a": (core.REMOVED, ""),
        "b": (core.REMOVED, "10.0.0.2:6445"),
        "c": (core.MUST_REJOIN, "10.0.0.3:6445"),
    }


def test_restart_or_stale_epoch_does_not_change_the_membership():
    local = machine("a", 1, epoch=5)
    restored = {**ROSTER, **core.register(ROSTER, "a", local)}
    assert core.register(restored, "a", local) == {}
    assert core.register(restored, "unknown", machine("late", 9)) == {}


def test_a_machine_removed_while_unreachable_is_still_fenced():
    restored = {**ROSTER, **core.register(ROSTER, "a", machine("a", 1, epoch=5))}
    assert summary(core.forget(restored, "b", "now")) == {"b": (core.REMOVED, "10.0.0.2:6445")}


@pytest.mark.parametrize(
    ("address", "name", "expected"),
    [("10.0.0.2", "", ("b", 2)), ("10.0.0.9", "", ("host", 5)), ("10.0.0.9", "w", ("w", 4))],
)
def test_a_restored_machine_is_matched_by_name_or_address_or_is_new(address, name, expected):
    spec = takeover.as_machine(replace(SPEC, api_address=address), ROSTER, name, "host", 3)
    assert (spec.machine, spec.first_subnet) == expected


def test_a_machine_name_is_refused_for_a_single_machine_cluster():
    with pytest.raises(ClusterError, match="single-machine"):
        takeover.restored_spec(ClusterSpec(Path("/c")), None, {"machine": "x"})


def test_epoch_increases_on_each_restore_despite_clock_skew():
    first = takeover.new_epoch(SPEC, [SPEC], 1e9)
    assert takeover.new_epoch(SPEC, [SPEC], 1e9 + 1).epoch > first.epoch
    fenced = replace(SPEC, fenced_by="10.0.0.2:6445", fenced_epoch=first.epoch)
    again = takeover.new_epoch(fenced, [SPEC, fenced], 0)
    assert (again.epoch, again.fenced_by) == (first.epoch + 1, "")


def test_restore_drops_old_api_servers_and_copy_mode_also_drops_other_nodes():
    retained = [b"/registry/nodes/a", b"/registry/endpoints/default/kubernetes-dashboard"]
    others = [b"/registry/nodes/ab", b"/registry/secrets/kube-system/pybernetes-machines"]
    servers = [b"/registry/masterleases/10.0.0.2", b"/registry/endpoints/default/kubernetes"]
    keys = [KeyValue(key=key) for key in (*retained, *others, *servers)]
    assert [item.key for item in takeover.restored_keys(keys, SPEC, is_drill=True)] == retained
    assert [
        item.key for item in takeover.restored_keys(keys, SPEC, is_drill=False)
    ] == retained + others
