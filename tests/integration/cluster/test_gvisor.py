"""Pybernetes in a gVisor sandbox, which lacks pidfds, mount namespaces, bridges and cgroups."""

import base64
import sys
from pathlib import Path

import pytest

from pybernetes.engine.images.unpack_client import UNPACK
from tests.support.gvisor import in_gvisor
from tests.support.image_layers import Entry, folder, layer
from tests.support.unprivileged import inner_pytest

TIMEOUT_S = 600
pytestmark = [pytest.mark.needs("runsc", "kubectl"), pytest.mark.timeout(TIMEOUT_S + 30)]
TIED_ECHO = """
from subprocess import PIPE, Popen
from pybernetes.engine.shim.leftovers import tie_to_descriptors
cat = Popen(["cat"], stdin=PIPE, stdout=PIPE, text=True, process_group=0)
tie_to_descriptors(cat.pid)
output, _ = cat.communicate("alive")
print(cat.returncode, output)
"""


@pytest.mark.parametrize(
    ("suite", "as_root", "count"),
    [
        ("inside_gvisor.py", False, 3),
        pytest.param("inside_unprivileged.py", True, 2, marks=pytest.mark.needs("curl")),
    ],
    ids=["a user, on the host's files", "root, on images"],
)
def test_a_users_suite_passes(suite: str, as_root: bool, count: int) -> None:
    selection = "not postgresql and not hosts_files"  # the other suite has restarts and such pods
    command = (*inner_pytest(Path(__file__).with_name(suite)), "-k", selection)
    output = in_gvisor(*command, as_root=as_root, timeout_s=TIMEOUT_S)
    assert output.splitlines()[-1].startswith(f"{count} passed")


def test_tying_a_process_group_to_the_shim_does_not_kill_it() -> None:
    assert in_gvisor(sys.executable, "-c", TIED_ECHO, as_root=False).splitlines()[-1] == "0 alive"


@pytest.mark.parametrize("as_root", [False, True], ids=["a user", "root"])
def test_a_layer_can_replace_its_directory_with_a_file(as_root: bool) -> None:
    tar = layer(folder("motd"), Entry("motd/old"), Entry("motd", b"hello"))
    encoded_tar = base64.b64encode(tar).decode()
    script = f"""
    cd; mkdir layer
    echo {encoded_tar} | base64 -d | {sys.executable} -c "{UNPACK}" layer {1 << 20} ""
    echo; cat layer/motd
    """
    assert in_gvisor("sh", "-ec", script, as_root=as_root).splitlines()[-1] == "hello"
