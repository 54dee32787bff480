"""What a pod's volumes resolve to, before anything is on disk."""

from typing import Any

import pytest

from pybernetes.services.nodeagent.core.pods.environment import (
    NotMounted,
    References,
    TokenKey,
)
from pybernetes.services.nodeagent.core.volumes.kinds import (
    Empty,
    File,
    Written,
)
from pybernetes.services.nodeagent.core.volumes.mounts import mounts
from tests.support import builders
from tests.support.pod_volumes import CONFIG, WORK, pod, resolve


def test_unavailable_volume_gives_a_descriptive_error() -> None:
    def error_of(**source: Any) -> str:
        with pytest.raises(NotMounted) as caught:
            resolve(pod(volumes=[{"name": "v", **source}]))
        return str(caught.value).removeprefix('MountVolume.SetUp failed for volume "v" : ')

    items = [{"key": "nope", "path": "x"}]
    assert error_of(configMap={"name": "gone"}) == 'configmap "gone" not found'
    assert (
        error_of(configMap={"name": "settings", "items": items})
        == "configmap references non-existent config key: nope"
    )
    assert (
        error_of(secret={"secretName": "password", "items": items})
        == "references non-existent secret key: nope"
    )
    bundle = {"clusterTrustBundle": {"name": "roots", "path": "ca.pem"}}
    assert "clustertrustbundle.certificates.k8s.io" in error_of(projected={"sources": [bundle]})
    assert error_of(gitRepo={"repository": "r"}) == "git-repo volume plugin has been disabled"
    assert "no volume plugin matched" in error_of(flocker={"datasetName": "d"})
    assert "driver name ebs.csi.aws.com not found" in error_of(
        awsElasticBlockStore={"volumeID": "1"}
    )
    pages = "hugePages storage requested, but there is no resource request for huge pages"
    assert error_of(emptyDir={"medium": "HugePages"}) == f"medium HugePages: {pages}"
    assert error_of(emptyDir={"medium": "Paper"}) == 'unknown storage medium "Paper"'


def test_unused_volume_is_not_resolved() -> None:
    unused = {"name": "gone", "configMap": {"name": "gone"}}
    assert resolve(pod({"volumeMounts": []}, volumes=[unused, WORK])) == []


def test_optional_sources_may_be_missing_and_the_last_duplicate_path_wins() -> None:
    missing = {"key": "nope", "path": "x"}
    sources: list[Any] = [
        {"configMap": {"name": "gone", "optional": True}},
        {"secret": {"name": "password", "items": [missing], "optional": True}},
        {"clusterTrustBundle": {"name": "roots", "path": "ca.pem", "optional": True}},
        {"configMap": {"name": "settings", "items": [{"key": "A", "path": "same"}]}},
        {"secret": {"name": "password", "items": [{"key": "key", "path": "same"}]}},
    ]
    [volume] = resolve(pod(volumes=[{"name": "all", "projected": {"sources": sources}}]))
    assert isinstance(volume, Written)
    assert volume.files == (File("ca.pem", b"", 0o644), File("same", b"secret", 0o644))


def test_memory_empty_dir_is_capped_by_size_limit_and_pod_memory() -> None:
    def size(limit: str | None, *memory: str) -> int:
        common = {"image": "app", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
        containers = [
            {"name": f"c{number}", "resources": {"limits": {"memory": each}}} | common
            for number, each in enumerate(memory or ("0",))
        ]
        volume = {"name": "v", "emptyDir": {"medium": "Memory", "sizeLimit": limit}}
        [resolved] = resolve(builders.pod(containers=containers, volumes=[volume]))
        assert isinstance(resolved, Empty)
        return resolved.size_bytes

    assert size("1Mi", "8Mi", "8Mi") == 1 << 20
    assert size("1Gi", "8Mi", "8Mi") == 16 << 20
    assert size(None, "8Mi") == 8 << 20
    assert size(None, "8Mi", "0") == 8 << 20
    assert size(None) == 0


def test_the_default_size_of_a_memory_volume_includes_the_limits_of_sidecars() -> None:
    limited = {"resources": {"limits": {"memory": "8Mi"}}}
    main = {"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/v"}]} | limited
    inits = [{"name": "side", "restartPolicy": "Always"} | limited]
    volumes = [{"name": "v", "emptyDir": {"medium": "Memory"}}]
    [resolved] = resolve(builders.pod(containers=[main], initContainers=inits, volumes=volumes))
    assert resolved.size_bytes == 16 << 20


def test_token_file_is_private_with_run_as_user_or_fs_group() -> None:
    volume = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}
    tokens = References(tokens={TokenKey("", 3600): "secret"})

    def file(container: dict[str, Any], **spec: Any) -> File:
        [written] = resolve(pod(container, volumes=[volume], **spec), tokens)
        assert isinstance(written, Written)
        return written.files[0]

    assert file({}) == File("t", b"secret", 0o644)
    assert file({"securityContext": {"runAsUser": 7}}) == File("t", b"secret", 0o600, 7)
    assert file({}, securityContext={"fsGroup": 8}) == File("t", b"secret", 0o600)


def test_config_map_volume_is_always_mounted_read_only() -> None:
    mounted = [{"name": name, "mountPath": f"/{name}"} for name in ("config", "work")]
    subject = pod({"volumeMounts": mounted}, volumes=[CONFIG, WORK])
    read_only_by_volume = {
        each.volume: each.read_only
        for each in mounts(subject.spec.containers[0], {}, resolve(subject))
    }
    assert read_only_by_volume == {"config": True, "work": False}
