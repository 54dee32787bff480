import pytest

from pybernetes.formats import subordinate_ids
from pybernetes.linux import users
from tests.support.host_files import SUBUID

ANN = {"ann", "1000"}


def test_a_user_has_the_ranges_of_its_name_and_of_its_uid():
    assert subordinate_ids.ranges_of(SUBUID, ANN) == [range(200000, 265536), range(400000, 400010)]
    assert subordinate_ids.first_free_id(SUBUID) == 400010
    assert subordinate_ids.first_ignored_line(SUBUID, ANN) is None


def test_numbers_are_read_as_by_newuidmap():
    assert subordinate_ids.ranges_of("ann: 0x100:010", ANN) == [range(256, 264)]


@pytest.mark.parametrize(
    # The first two are from podman#21071 and docker/docs#11003.
    "line",
    ["ann:5:6 ", "ann::5:6", "ann:5:6\r", " ann:5:6", "\ufeffann:5:6", "1000:5", "ann:5:09"],
)
def test_a_line_that_newuidmap_ignores_is_found(line):
    text = f"bob:also bad\n{line}\n"
    assert subordinate_ids.ranges_of(text, ANN) == []
    assert subordinate_ids.first_ignored_line(text, ANN) == (2, line)


def test_the_first_range_that_can_be_mapped_is_used(tmp_path):
    file = tmp_path / "subgid"
    file.write_bytes(b"# caf\xe9\n4321:9:0\n4321:77:1\n4321:500:10\n4321:900:1000\n")
    assert users.subordinate_ids(str(file), users.Ids(uid=4321, gid=77)) == range(500, 510)
