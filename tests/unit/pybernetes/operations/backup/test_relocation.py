from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.backup.relocation import relocation

OLD = ClusterSpec(Path("/d/c-1"), pod_cidr="127.241.0.0/16", service_cidr="127.99.0.0/16")
NEW = ClusterSpec(Path("/d/c-2"), pod_cidr="127.240.0.0/16", service_cidr="127.100.0.0/16")


@pytest.mark.parametrize(
    ("text", "moved"),
    [
        (b'["127.99.3.4","127.241.1.0/24"]', b'["127.100.3.4","127.240.1.0/24"]'),
        (b"/registry/ranges/clusterips/127.99.0.10", b"/registry/ranges/clusterips/127.100.0.10"),
        (b"http://127.99.0.1:80", b"http://127.100.0.1:80"),
        (b'"/d/c-1/nodes/node-1"', b'"/d/c-2/nodes/node-1"'),
    ],
)
def test_a_clusters_addresses_and_paths_move(text: bytes, moved: bytes) -> None:
    assert relocation(OLD, NEW)(text) == moved


@pytest.mark.parametrize(
    "text", [b"127.0.0.1", b"10.127.99.1.2", b"1127.99.1.2", b"127.99", b"v127.99.1", b"/d/c-10/a"]
)
def test_similar_text_stays(text: bytes) -> None:
    assert relocation(OLD, NEW)(text) == text
