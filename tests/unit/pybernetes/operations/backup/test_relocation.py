import base64
from dataclasses import replace
from pathlib import Path
from uuid import UUID

import orjson
import pytest

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import local_volumes, published_ports
from pybernetes.operations.backup import outside
from pybernetes.operations.backup.relocation import power_off, relocate, relocation, renew_pod_uids
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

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


def stored(key: str, name: str, **tree: object) -> KeyValue:
    metadata = {"name": name, "namespace": "shop", **tree.pop("metadata", {})}
    return KeyValue(
        key=f"/registry/{key}".encode(), value=orjson.dumps({"metadata": metadata, **tree})
    )


def test_a_short_data_directory_does_not_change_other_paths() -> None:
    text = b'["/data/pgdata","/var/lib/data/nodes/node-1"]'
    assert relocation(replace(OLD, data_dir=Path("/data")), NEW)(text) == text


def test_the_old_directory_and_pod_range_are_read_from_the_node() -> None:
    root = {"annotations": {local_volumes.ROOT: '/a "b"/nodes/node-1/local-volumes'}}
    keys = [stored("nodes/node-1", "node-1", metadata=root, spec={"podCIDR": "10.241.1.0/24"})]
    relocate(keys, OLD, NEW, "10.240.0.0/16")
    node = orjson.loads(keys[0].value)
    assert node["spec"] == {"podCIDR": "10.240.1.0/24"}
    assert (
        node["metadata"]["annotations"][local_volumes.ROOT] == "/d/c-2/nodes/node-1/local-volumes"
    )


def test_a_copy_names_what_it_changed_and_what_it_left() -> None:
    secret = {"url": base64.b64encode(b"http://127.99.0.1").decode(), "other": "YQ=="}
    keys = [
        stored("services/shop/web", "web", spec={"clusterIP": "127.99.0.1"}),
        stored("configmaps/shop/127.99.0.1", "127.99.0.1"),
        stored("configmaps/shop/ranges", "ranges", data={"a": "127.98.0.0/15", "b": "127.0.0.0/8"}),
        stored("secrets/shop/web", "web", data=secret),
    ]
    changes = relocate(keys, OLD, NEW, NEW.pod_cidr)
    assert changes.networks[1] == "127.99.0.0/16 to 127.100.0.0/16"
    assert changes.changed == ["configmaps/shop/127.100.0.1"]
    assert changes.left == ["configmaps/shop/ranges: 127.98.0.0/15", "secrets/shop/web: data.url"]


def test_a_copy_is_refused_if_it_cannot_rename_an_object() -> None:
    twins = [stored(f"configmaps/shop/{it}", it) for it in ("127.99.0.1", "127.100.0.1")]
    with pytest.raises(ClusterError, match="two objects would be named"):
        relocate(twins, OLD, NEW, NEW.pod_cidr)
    encrypted = KeyValue(key=b"/registry/secrets/shop/127.99.0.1", value=b"k8s:enc:x")
    with pytest.raises(ClusterError, match="is encrypted"):
        relocate([encrypted], OLD, NEW, NEW.pod_cidr)


def test_an_object_that_is_named_after_a_pods_uid_is_stored_under_its_new_name() -> None:
    old, new = (str(UUID(int=each)) for each in range(2))
    keys = [
        stored("pods/shop/a", "a", metadata={"uid": old}),
        stored(f"configmaps/shop/of-{old}", f"of-{old}"),
    ]
    assert renew_pod_uids(keys, lambda: new) == [f"configmaps/shop/of-{new}"]
    assert keys[1] == stored(f"configmaps/shop/of-{new}", f"of-{new}")


def test_every_unsaved_pv_is_named() -> None:
    share = {"nfs": {"server": "nas", "path": "/a"}}
    keys = [
        *(stored(f"persistentvolumes/{it}", it, spec=share) for it in "ab"),
        stored("persistentvolumes/c", "c", spec={"csi": {"driver": "ebs", "volumeHandle": "1"}}),
        stored("persistentvolumes/d", "d", spec={"iscsi": {}}),
        *(stored(f"pods/shop/{it}", it, spec={"volumes": [share, share]}) for it in "ef"),
    ]
    assert outside.volumes(keys, NEW) == [
        "nfs 'nas:/a' (PV a)",
        "nfs 'nas:/a' (PV b)",
        "csi 'ebs:1' (PV c)",
        "an external volume (PV d)",
        "nfs 'nas:/a' (pod shop/e and 1 more)",
    ]


def test_new_pod_uids_keep_references() -> None:
    old, new, other = (str(UUID(int=each)) for each in range(3))
    keys = [
        stored("pods/shop/a", "a", metadata={"uid": old}),
        stored("configmaps/shop/a", "a", metadata={"uid": other}, data={"owner": old}),
    ]
    renew_pod_uids(keys, lambda: new)
    pod, owned = (orjson.loads(each.value) for each in keys)
    assert (pod["metadata"]["uid"], owned["data"]["owner"]) == (new, new)
    assert owned["metadata"]["uid"] == other


def test_pods_of_the_machine_are_not_ready_and_give_up_their_leases() -> None:
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    holders = ("real_1234", "real", "simulated_1234", "backup-job")
    keys = [
        stored("pods/shop/real", "real", spec={"nodeName": "node-1"}, status=status),
        stored("pods/shop/simulated", "simulated", spec={"nodeName": "sim-1"}, status=status),
        *(
            stored(f"coordination.k8s.io/leases/shop/{it}", it, spec={"holderIdentity": it})
            for it in holders
        ),
    ]
    assert power_off(keys, NEW) == [("shop", "real")]
    trees = [orjson.loads(each.value) for each in keys]
    assert [each["status"]["conditions"][0]["status"] for each in trees[:2]] == ["False", "True"]
    assert [each["spec"]["holderIdentity"] for each in trees[2:]] == ["", *holders[1:]]


def test_a_copy_does_not_wait_for_a_pod_that_needs_a_signer() -> None:
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    spec = {"nodeName": "node-1", "volumes": [{"projected": {"sources": [{"podCertificate": {}}]}}]}
    assert power_off([stored("pods/shop/web", "web", spec=spec, status=status)], NEW) == []


def test_shared_volumes_and_fixed_ports_are_named() -> None:
    container = {"ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}]}
    spec = {
        "containers": [container],
        "volumes": [{"hostPath": {"path": "/srv"}}, {"emptyDir": {}}],
    }
    published = {"annotations": {published_ports.ANNOTATION: "9000:80"}}
    own = {"local": {"path": "/d/nodes/node-1/local-volumes/own"}}
    keys = [
        stored("pods/shop/web", "web", spec=spec),
        stored("persistentvolumes/csi", "csi", spec={"csi": {"driver": "ebs"}}),
        stored(
            "persistentvolumes/own", "own", metadata={"labels": {local_volumes.NODE: "a"}}, spec=own
        ),
        stored(
            "services/shop/web", "web", metadata=published, spec={"ports": [{"nodePort": 30080}]}
        ),
    ]
    assert outside.volumes(keys, NEW) == ["csi 'ebs' (PV csi)", "hostPath '/srv' (pod shop/web)"]
    assert outside.host_ports(keys, replace(NEW, ingress="81,444")) == [
        "81 (--ingress)",
        "444 (--ingress)",
        "8080 (pod shop/web)",
        "9000 (published Service shop/web)",
        "30080 (NodePort of Service shop/web)",
    ]
