"""Required system objects are recreated after deletion."""

from pybernetes.pytest import Clusters, Pyb
from pybernetes.pytest.namespace import Namespace

NEEDED = (("namespaces", "kube-node-lease"), ("services", "kubernetes"))


def test_what_the_system_needs_is_made_again(pyb_factory: Clusters) -> None:
    with pyb_factory(runtime="fake") as cluster:
        pyb = Pyb(Namespace(cluster, "default"))
        for plural, name in NEEDED:
            before = pyb.get(plural, name)["metadata"]["uid"]
            pyb.delete(plural, name)
            pyb.wait(plural, name, lambda found, old=before: found["metadata"]["uid"] != old)
