import pytest

from pybernetes.cluster.hints import with_flag
from pybernetes.diagnosis.core.steps import on_host
from pybernetes.machinery.host_restrictions import RESTART, USE_FULL, USE_IMAGES, USE_POD_NETWORK
from pybernetes.pytest.advice import for_test

REMOVE = "remove full=False or images= from the test's pybernetes marker"


@pytest.mark.parametrize("flag", ["", "--data-dir /tmp/c", "--data-dir '/tmp/a b'"])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"or use images: {USE_IMAGES}\nNext", f"or use images: {REMOVE}\nNext"),
        (f"it cannot be cut; run `{USE_POD_NETWORK}`.", f"it cannot be cut; {REMOVE}."),
        (str(on_host("Use images", USE_FULL)[0]), f"Use images. R{REMOVE[1:]}"),
        ("Add: pybernetes up --nodes 3", "Add: set nodes=3 in the test's pybernetes marker"),
        (
            "pybernetes up --node-cpu 2 --node-memory 4Gi",
            'set node_cpu=2, node_memory="4Gi" in the test\'s pybernetes marker',
        ),
        (
            str(on_host("Mount it", f"{RESTART} --mount '/my site'")[0]),
            "Mount it. Set mounts=['/my site'] in the test's pybernetes marker",
        ),
        ("Load it: pybernetes load a/b:1", 'Load it: pyb.load("a/b:1")'),
        ("Build it: pybernetes build -t a:1 .", 'Build it: pyb.build(".", tag="a:1")'),
    ],
)
def test_a_command_becomes_a_change_of_the_test(text, expected, flag):
    assert for_test(with_flag(text, flag)) == expected


def test_a_command_without_a_counterpart_stays():
    text = "real ones need `pybernetes up --in-docker`."
    assert for_test(text) == text
