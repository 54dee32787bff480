"""Validation of a pod's volumes and their sources."""

from typing import Any

import pytest

from tests.support.writes import create_errors, pod_template

V = "spec.volumes[0]"
NO_BACKSTEPS = "must not contain '..'"
MODE = "must be a number between 0 and 0777 (octal), both inclusive"
NOT_IQN = "must be valid format starting with iqn, eui, or naa"


def errors(*volumes: dict[str, Any]) -> list[str]:
    """Return the validation errors of a pod with these volumes."""
    named_volumes = [{"name": f"v{index}", **volume} for index, volume in enumerate(volumes)]
    spec = pod_template(volumes=named_volumes, serviceAccountName="a")["spec"]
    return create_errors("Pod", spec=spec)


@pytest.mark.parametrize(
    "source",
    [
        {"awsElasticBlockStore": {"volumeID": "v"}},
        {"azureDisk": {"diskName": "d", "diskURI": "https://a.blob.core.windows.net/b/c.vhd"}},
        {"azureFile": {"secretName": "s", "shareName": "n"}},
        {"cephfs": {"monitors": ["m"]}},
        {"cinder": {"volumeID": "v"}},
        {"configMap": {"name": "c", "items": [{"key": "k", "path": "a/b", "mode": 511}]}},
        {"csi": {"driver": "csi.example.com"}},
        {"downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
        {"emptyDir": {"medium": "Memory", "sizeLimit": "1Gi"}},
        {"fc": {"targetWWNs": ["w"], "lun": 0}},
        {"flexVolume": {"driver": "example.com/d"}},
        {"flocker": {"datasetName": "d"}},
        {"gcePersistentDisk": {"pdName": "p"}},
        {"gitRepo": {"repository": "r", "directory": "a/b"}},
        {"glusterfs": {"endpoints": "e", "path": "p"}},
        {"hostPath": {"path": "/var/log", "type": "Directory"}},
        {"iscsi": {"targetPortal": "1.2.3.4", "iqn": "iqn.2015-02.example.com:test", "lun": 0}},
        {"nfs": {"server": "s", "path": "/p"}},
        {"persistentVolumeClaim": {"claimName": "c"}},
        {"photonPersistentDisk": {"pdID": "p"}},
        {"portworxVolume": {"volumeID": "p"}},
        {"quobyte": {"registry": "r:1,[::1]:2", "volume": "v"}},
        {"rbd": {"monitors": ["m"], "image": "i"}},
        {"scaleIO": {"gateway": "g", "system": "s", "volumeName": "v", "secretRef": {"name": "s"}}},
        {"secret": {"secretName": "s", "optional": True}},
        {"storageos": {"volumeName": "v"}},
        {"vsphereVolume": {"volumePath": "p"}},
        {"image": {"reference": "quay.io/a/b:c"}},
        {},
    ],
)
def test_every_volume_source_is_accepted(source: dict[str, Any]) -> None:
    assert errors(source) == []


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("source", "messages"),
    [
        ({"awsElasticBlockStore": {"partition": -1}}, [
            "awsElasticBlockStore.volumeID: Required value",
            "awsElasticBlockStore.partition: Invalid value: -1: must be between 1 and 255, "
            "inclusive",
        ]),
        ({"azureFile": {}}, [
            "azureFile.secretName: Required value",
            "azureFile.shareName: Required value",
        ]),
        ({"cephfs": {}}, ["cephfs.monitors: Required value"]),
        ({"cinder": {"secretRef": {}}}, [
            "cinder.volumeID: Required value",
            "cinder.secretRef.name: Required value",
        ]),
        ({"configMap": {"defaultMode": 512, "items": [{"path": "../a"}]}}, [
            "configMap.name: Required value",
            f"configMap.defaultMode: Invalid value: 512: {MODE}",
            "configMap.items[0].key: Required value",
            f'configMap.items[0].path: Invalid value: "../a": {NO_BACKSTEPS}',
        ]),
        ({"secret": {"items": [{"key": "k", "path": "/a", "mode": -1}, {"key": "k"}]}}, [
            "secret.secretName: Required value",
            'secret.items[0].path: Invalid value: "/a": must be a relative path',
            f"secret.items[0].mode: Invalid value: -1: {MODE}",
            "secret.items[1].path: Required value",
        ]),
        ({"csi": {"driver": "", "nodePublishSecretRef": {}}}, [
            "csi.driver: Required value",
            "csi.nodePublishSecretRef.name: Required value",
        ]),
        ({"downwardAPI": {"items": [{"path": "..a"}]}}, [
            'downwardAPI.path: Invalid value: "..a": must not start with \'..\'',
            "downwardAPI: Required value: one of fieldRef and resourceFieldRef is required",
        ]),
        ({"emptyDir": {"sizeLimit": "-1"}}, [
            "emptyDir.sizeLimit: Forbidden: SizeLimit field must be a valid resource quantity",
        ]),
        ({"fc": {"targetWWNs": ["w"], "wwids": ["i"], "lun": 256}}, [
            'fc.targetWWNs: Invalid value: ["w"]: targetWWNs and wwids can not be specified '
            "simultaneously",
            "fc.lun: Invalid value: 256: must be between 0 and 255, inclusive",
        ]),
        ({"fc": {}}, [
            "fc.targetWWNs: Required value: must specify either targetWWNs or wwids, but not both",
        ]),
        ({"flexVolume": {"options": {"kubernetes.io/a": "b"}}}, [
            "flexVolume.driver: Required value",
            'flexVolume.options[kubernetes.io/a]: Invalid value: "kubernetes.io/a": kubernetes.io '
            "and k8s.io namespaces are reserved",
        ]),
        ({"flocker": {"datasetName": "a/b", "datasetUUID": "u"}}, [
            'flocker: Invalid value: "resource": datasetName and datasetUUID can not be specified '
            "simultaneously",
            'flocker.datasetName: Invalid value: "a/b": must not contain \'/\'',
        ]),
        ({"gcePersistentDisk": {}}, ["persistentDisk.pdName: Required value"]),
        ({"gitRepo": {"directory": "/a"}}, [
            "gitRepo.repository: Required value",
            'gitRepo.directory: Invalid value: "/a": must be a relative path',
        ]),
        ({"hostPath": {"path": ""}}, ["hostPath.path: Required value"]),
        ({"hostPath": {"path": "/a/../b", "type": "Pipe"}}, [
            f'hostPath.path: Invalid value: "/a/../b": {NO_BACKSTEPS}',
            'hostPath.type: Unsupported value: "Pipe": supported values: "", "BlockDevice", '
            '"CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"',
        ]),
        ({"iscsi": {"iqn": "x", "chapAuthSession": True, "lun": 300}}, [
            "iscsi.targetPortal: Required value",
            f'iscsi.iqn: Invalid value: "x": {NOT_IQN}',
            "iscsi.lun: Invalid value: 300: must be between 0 and 255, inclusive",
            "iscsi.secretRef: Required value",
        ]),
        ({"nfs": {"server": "s", "path": "p"}}, [
            'nfs.path: Invalid value: "p": must be an absolute path',
        ]),
        ({"quobyte": {"registry": "r"}}, [
            'quobyte.registry: Invalid value: "r": must be a host:port pair or multiple pairs '
            "separated by commas",
            "quobyte.volume: Required value",
        ]),
        ({"image": {"pullPolicy": "Often"}}, [
            'image.pullPolicy: Unsupported value: "Often": supported values: "Always", '
            '"IfNotPresent", "Never"',
            "image.reference: Required value",
        ]),
        ({"emptyDir": {}, "nfs": {}, "downwardAPI": {}}, [
            "nfs: Forbidden: may not specify more than 1 volume type",
            "downwarAPI: Forbidden: may not specify more than 1 volume type",
        ]),
    ],
)  # fmt: skip
def test_invalid_volume_source_is_rejected(source: dict[str, Any], messages: list[str]) -> None:
    assert errors(source) == [f"{V}.{each}" for each in messages]


def test_volume_names_are_required_and_unique() -> None:
    assert errors({"name": ""}, {"name": "a"}, {"name": "a"}) == [
        "spec.volumes[0].name: Required value",
        'spec.volumes[2].name: Duplicate value: "a"',
    ]


def projected(*sources: dict[str, Any]) -> list[str]:
    return errors({"projected": {"sources": list(sources)}})


def test_projected_sources_must_not_conflict() -> None:
    item = {"key": "k", "path": "same"}
    assert projected(
        {"secret": {"name": "s", "items": [item]}},
        {"configMap": {"name": "c", "items": [item]}},
    ) == [f'{V}.projected: Invalid value: "c": conflicting duplicate paths']
    assert projected({"secret": {"name": "s"}, "configMap": {"name": "c"}}) == [
        f"{V}.projected.sources[0]: Forbidden: may not specify more than 1 volume type per source"
    ]


def test_projected_token_expiration_is_at_least_ten_minutes() -> None:
    token = {"path": "token", "expirationSeconds": 600}
    assert projected({"serviceAccountToken": token}) == []
    assert projected({"serviceAccountToken": {"path": "", "expirationSeconds": 599}}) == [
        f"{V}.projected.sources[0].serviceAccountToken.expirationSeconds: Invalid value: 599: "
        "may not specify a duration less than 10 minutes",
        f"{V}.projected.path: Required value",
    ]


@pytest.mark.parametrize(
    ("bundle", "messages"),
    [
        ({"name": "a", "path": "p"}, []),
        ({"signerName": "a.io/b", "labelSelector": {}, "path": "p"}, []),
        ({"path": "p"}, [": Required value: either name or signerName must be specified"]),
        ({"name": "", "path": "/p"}, [
            ".name: Required value: must be a valid object name",
            '.path: Invalid value: "/p": must be a relative path',
        ]),
    ],
)  # fmt: skip
def test_cluster_trust_bundle_needs_a_name_or_a_signer(
    bundle: dict[str, Any], messages: list[str]
) -> None:
    path = f"{V}.projected.sources[0].clusterTrustBundle"
    assert projected({"clusterTrustBundle": {**bundle, "optional": True}}) == [
        f"{path}{each}" for each in messages
    ]


def test_ephemeral_volume_is_validated_and_its_pvc_is_reserved() -> None:
    pvc_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    ephemeral = {"ephemeral": {"volumeClaimTemplate": {"spec": pvc_spec}}}
    assert errors(ephemeral) == []
    assert errors(ephemeral, {"persistentVolumeClaim": {"claimName": "web-v0"}}) == [
        'spec.volumes[1].persistentVolumeClaim.claimName: Invalid value: "web-v0": must not '
        "reference a PVC that gets created for an ephemeral volume"
    ]
    template = f"{V}.ephemeral.volumeClaimTemplate"
    named_template = {"ephemeral": {"volumeClaimTemplate": {"metadata": {"name": "x"}, "spec": {}}}}
    assert errors({"ephemeral": {}}) == [f"{template}: Required value"]
    assert errors(named_template) == [
        f"{template}.metadata.name: Forbidden: cannot be set",
        f"{template}.spec.accessModes: Required value: at least 1 access mode is required",
        f"{template}.spec.resources[storage]: Required value",
    ]


def test_a_projected_token_needs_a_service_account() -> None:
    volume = {"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}
    assert create_errors("Pod", spec=pod_template(volumes=[volume])["spec"]) == [
        f"{V}.projected.sources[0].serviceAccountToken: Forbidden: must not be specified when "
        "serviceAccountName is not set"
    ]
