"""Required system objects are recreated after deletion."""

from pybernetes.pytest import Clusters, Pyb
from pybernetes.pytest.namespace import Namespace

SYSTEM_OBJECTS = (("namespaces", "kube-node-lease"), ("services", "kubernetes"))


def test_deleted_system_objects_are_recreated(pyb_factory: Clusters) -> None:
    with pyb_factory(runtime="fake") as cluster:
        pyb = Pyb(Namespace(cluster, "default"))
        for plural, name in SYSTEM_OBJECTS:
            before = pyb.get(plural, name)["metadata"]["uid"]
            pyb.delete(plural, name)
            pyb.wait(plural, name, lambda found, old=before: found["metadata"]["uid"] != old)
