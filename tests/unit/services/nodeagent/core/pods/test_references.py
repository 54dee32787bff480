"""What a pod's variables and volumes take from other objects, and from the pod itself."""

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap, PersistentVolumeClaim, Secret, Service
from pybernetes.services.nodeagent.core.pods.environment import ConfigError, References, environment
from pybernetes.services.nodeagent.core.pods.ephemeral_containers import target_of
from pybernetes.services.nodeagent.core.pods.security import non_root_violation
from pybernetes.services.nodeagent.core.pods.static import static_pod
from pybernetes.services.nodeagent.core.volumes import mounts
from pybernetes.services.nodeagent.core.volumes.contents import contents
from tests.support.builders import pod, pod_tree

REFERENCES = References(
    config_maps={"app": ConfigMap(data={"k": "from a map"})},
    secrets={"app": Secret(data={"k": "aHVzaA=="})},
    files={("v", "good"): "k='from a file'\n", ("v", "bad"): "no value\n"},
)
OPTIONAL = {"optional": True}


def variables(references=REFERENCES, links=None, **container):
    subject = pod(labels={"a": "1"}, containers=[container], enableServiceLinks=links)
    return environment(subject, subject.spec.containers[0], references, "", "")


def volume_of(source, references=REFERENCES, **container):
    container["volumeMounts"] = [{"name": "v", "mountPath": "/v"}]
    subject = pod(containers=[{"name": "main", **container}], volumes=[{"name": "v", **source}])
    return next(contents(subject, references, "", ""))


def file(path, key="k"):
    return {"volumeName": "v", "path": path, "key": key}


@pytest.mark.parametrize(
    ("source", "value"),
    [
        ({"configMapKeyRef": {"name": "app", "key": "k"}}, "from a map"),
        ({"configMapKeyRef": {"name": "app", "key": "other"} | OPTIONAL}, None),
        ({"secretKeyRef": {"name": "other", "key": "k"} | OPTIONAL}, None),
        ({"fileKeyRef": file("good")}, "from a file"),
        ({"fileKeyRef": file("good", "other") | OPTIONAL}, None),
        ({"fieldRef": {"fieldPath": "metadata.labels"}}, 'a="1"'),
        ({"fieldRef": {"fieldPath": "metadata.labels['a']"}}, "1"),
    ],
)
def test_a_variable_has_the_value_of_its_source(source, value):
    assert variables(env=[{"name": "V", "valueFrom": source}]).get("V") == value


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ({"configMapKeyRef": {"name": "app", "key": "x"}}, "key x in ConfigMap default/app"),
        ({"secretKeyRef": {"name": "x", "key": "k"}}, 'secret "x" not found'),
        ({"fileKeyRef": file("good", "x")}, '"x" not found in file "v/good"'),
        ({"fileKeyRef": file("bad")}, "couldn't parse env file"),
        ({"fieldRef": {"fieldPath": "spec"}}, "unsupported fieldPath: spec"),
        ({"resourceFieldRef": {"resource": "gpus"}}, "unsupported container resource"),
        ({"resourceFieldRef": {"containerName": "x"}}, "container x not found"),
        ({}, "unsupported source"),
    ],
)
def test_a_source_without_a_value_is_named(source, error):
    with pytest.raises(ConfigError, match=error):
        variables(env=[{"name": "V", "valueFrom": source}])


def test_a_whole_secret_is_taken_with_its_prefix():
    assert variables(envFrom=[{}, {"prefix": "S_", "secretRef": {"name": "app"}}]) == {
        "S_k": "hush"
    }


@pytest.mark.parametrize("links", [True, False])
def test_service_links_need_a_cluster_ip_and_a_port(links):
    specs = {"db": ("10.0.0.1", [{"port": 5, "name": "sql"}]), "a": ("None", []), "b": ("::1", [])}
    trees = [
        {"metadata": {"name": name, "namespace": "default"}, "spec": {"clusterIP": ip, "ports": x}}
        for name, (ip, x) in specs.items()
    ]
    found = variables(References(services=msgspec.convert(trees, tuple[Service, ...])), links)
    assert {name.partition("_")[0] for name in found} == ({"DB"} if links else set())
    assert found.get("DB_SERVICE_PORT_SQL") == ("5" if links else None)


def test_the_downward_api_writes_fields_and_resources():
    cpu = {"containerName": "main", "resource": "limits.cpu"}
    items = [{"path": "a", "fieldRef": {"fieldPath": "metadata.name"}}, {"path": "b"}]
    items.append({"path": "c", "resourceFieldRef": cpu})
    source = {"projected": {"sources": [{"downwardAPI": {"items": items}}]}}
    written = volume_of(source, resources={"limits": {"cpu": "2"}})
    assert [each.content for each in written.files] == [b"web", b"2"]


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ({"emptyDir": {"medium": "HugePages"}}, "multiple huge page sizes"),
        ({"emptyDir": {"medium": "HugePages-4Mi"}}, "no resource request for huge pages"),
        ({"projected": {"sources": [{"podCertificate": {"signerName": "s"}}]}}, "has no signer s"),
    ],
)
def test_a_volume_that_cannot_be_made_says_why(source, error):
    with pytest.raises(ConfigError, match=error):
        volume_of(source, resources={"limits": {"hugepages-2Mi": "2Mi", "hugepages-1Gi": "1Gi"}})


@pytest.mark.parametrize(
    ("source", "resource"),
    [
        ({"configMap": {"name": "app"}}, "configmaps"),
        ({"persistentVolumeClaim": {"claimName": "data"}}, "persistentvolumeclaims"),
        ({"csi": {"driver": "disks"}}, "csidrivers"),
        (
            {"projected": {"sources": [{}, {"serviceAccountToken": {"path": "t"}}]}},
            "serviceaccounts",
        ),
    ],
)
def test_a_static_pod_may_have_no_volume_of_an_api_object(source, resource):
    volumes = [{"name": "scratch", "emptyDir": {}}, {"name": "v", **source}]
    container = {"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    with pytest.raises(ValueError, match=f"may not reference {resource}"):
        static_pod(pod_tree(containers=[container], volumes=volumes), "web.yaml", "a")


def test_image_nfs_and_huge_page_volumes_take_their_settings_from_the_pod():
    assert volume_of({"image": {"reference": "data:1"}}).reference == "data:1"
    assert volume_of({"nfs": {"server": "nas", "path": "/a"}}).source == "nas:/a"
    limits = {"limits": {"hugepages-2Mi": "2Mi"}}
    assert volume_of({"emptyDir": {"medium": "HugePages"}}, resources=limits).page_bytes == 2 << 20


def test_a_container_gets_its_expanded_sub_path_and_only_devices_that_exist():
    main = {"name": "main", "volumeDevices": [{"name": "disk", "devicePath": "/dev/a"}]}
    main["volumeMounts"] = [{"name": "v", "mountPath": "/v", "subPathExpr": "of/$(WHO)"}]
    (container,) = pod(containers=[main]).spec.containers
    assert mounts.mounts(container, {"WHO": "me"})[0].sub_path == "of/me"
    assert mounts.devices(container, {"disk": "/dev/b"}) == {"/dev/a": "/dev/b"}
    with pytest.raises(ConfigError, match='cannot find volume "disk"'):
        mounts.devices(container, {})


@pytest.mark.parametrize(
    ("meta", "error"),
    [({"deletionTimestamp": "2026-01-01T00:00:00Z"}, "being deleted"), ({}, "pod is not owner")],
)
def test_an_ephemeral_volume_needs_a_live_claim_of_its_own_pod(meta, error):
    claim = msgspec.convert({"metadata": meta, "status": {"phase": "Bound"}}, PersistentVolumeClaim)
    with pytest.raises(ConfigError, match=error):
        volume_of({"ephemeral": {}}, References(claims={"web-v": claim}))


def test_an_ephemeral_container_has_its_own_target():
    subject = pod(ephemeralContainers=[{"name": "a"}, {"name": "b", "targetContainerName": "main"}])
    assert [target_of(subject, name) for name in "abc"] == ["", "main", ""]


def test_only_a_numeric_image_user_is_known_not_to_be_root():
    assert [non_root_violation(None, each) for each in (None, "7:0")] == ["", ""]
    assert "non-numeric user (app)" in non_root_violation(None, "app")
