import pytest

from pybernetes.formats import proc_files
from pybernetes.formats.proc_files import CGROUP_V2, CpuStat, IdRange
from tests.support import host_files


@pytest.mark.parametrize("name", ["sh", "a) Z (c", "\n\udcff) 1 2", ""])
def test_stat_is_parsed_with_any_process_name(name):
    stat = proc_files.parse_stat(f"42 ({name}) S 7 42 42 0 -1 0 1 2 3 4 100 20 3 1 20 0 1 0 12345")
    assert stat[:6] == (name, "S", 7, 120, 4, 12345)


def test_a_process_that_has_exited_has_no_stat():
    assert proc_files.parse_stat("") is None


def test_a_process_name_cannot_add_a_field_to_the_status():
    assert proc_files.parse_status(host_files.STATUS) == {
        "Name": "\r\x1cPPid:\t9",
        "State": "S (sleeping)",
        "PPid": "7",
        "Groups": "",
        "NSpid": "42\t1",
    }


def test_the_meminfo_of_real_hosts_is_parsed():
    sizes = proc_files.parse_sizes(host_files.MEMINFO)
    assert (sizes["MemTotal"], sizes["ShadowCallStack"]) == (2000, 12345678)


def test_a_cgroup_can_have_any_name():
    assert proc_files.parse_cgroups(host_files.CGROUP) == {
        "cpu": "/a:b",
        "cpuacct": "/a:b",
        "name=systemd": "/",
        CGROUP_V2: "/odd\r name ",
    }


def test_id_maps_and_cpu_times_are_parsed():
    assert proc_files.parse_id_map(host_files.ID_MAP)[1] == IdRange(1, 100000, 65536)
    assert proc_files.parse_cpu_stat(host_files.CPU_STAT) == CpuStat(25, 1700000000)
    assert proc_files.parse_cpu_stat("cpu 1 2 3 4\nbtime 5\n") == CpuStat(6, 5)


def test_a_bad_or_missing_line_of_cpu_times_is_named():
    with pytest.raises(ValueError, match="/proc/stat, line 2: cannot parse 'btime soon'"):
        proc_files.parse_cpu_stat("cpu 1 2 3 4\nbtime soon\n")
    with pytest.raises(ValueError, match="/proc/stat has no line for cpu"):
        proc_files.parse_cpu_stat("")
