from pybernetes.formats import os_release
from tests.support.host_files import OS_RELEASE


def test_the_name_loses_its_quotes_and_escapes():
    assert os_release.pretty_name(OS_RELEASE) == 'Example "Linux" 1.0'


def test_a_file_without_the_name_gives_none():
    assert os_release.pretty_name("NAME=Example\n") == ""
