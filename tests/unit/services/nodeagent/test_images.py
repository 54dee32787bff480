import base64
import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from pybernetes.services.nodeagent.core.images import manifests
from pybernetes.services.nodeagent.core.images.configuration import (
    anonymous_volumes,
    arguments,
    configuration,
)
from pybernetes.services.nodeagent.core.images.garbage import (
    Disk,
    Policy,
    removable,
    surplus_bytes,
)
from pybernetes.services.nodeagent.core.images.manifests import Blob, ImageError
from pybernetes.services.nodeagent.core.images.pull_credentials import (
    Login,
    key_of,
    logins_of,
    matching,
    may_use,
)
from pybernetes.services.nodeagent.core.images.references import parse
from pybernetes.services.nodeagent.core.images.sources import mirrors, wants_image
from pybernetes.services.nodeagent.core.pods.observed import Image

HEX = "0123456789abcdef" * 4
NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("nginx", "docker.io/library/nginx:latest"),
        ("nginx:1.27", "docker.io/library/nginx:1.27"),
        ("docker.io/nginx", "docker.io/library/nginx:latest"),
        ("index.docker.io/grafana/grafana", "docker.io/grafana/grafana:latest"),
        ("grafana/grafana:11", "docker.io/grafana/grafana:11"),
        ("localhost/app", "localhost/app:latest"),
        ("localhost:5000/app:dev", "localhost:5000/app:dev"),
        ("[::1]:5000/app", "[::1]:5000/app:latest"),
        ("registry.k8s.io/e2e-test-images/agnhost:2.53", None),
        (f"nginx@sha256:{HEX}", f"docker.io/library/nginx@sha256:{HEX}"),
        (f"quay.io/a/b:tag@sha256:{HEX}", f"quay.io/a/b@sha256:{HEX}"),
        ("a__b/c-d--e.f", "docker.io/a__b/c-d--e.f:latest"),
    ],
)
def test_every_spelling_of_a_name_means_one_full_name(text: str, meant: str | None) -> None:
    assert str(parse(text)) == (meant or text)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("NGINX", r"repository name \(library/NGINX\) must be lowercase"),
        ("", "invalid reference format"),
        ("a b", "invalid reference format"),
        ("nginx:", "invalid reference format"),
        ("nginx:-x", "invalid reference format"),
        ("../etc/passwd", "invalid reference format"),
        ("nginx@sha256:abc", "invalid reference format"),
        ("a._b", "invalid reference format"),
        (HEX, "cannot specify 64-byte hexadecimal strings"),
        ("a" * 250, "must not be more than 255 characters"),
    ],
)
def test_what_is_no_name_is_refused_in_dockers_words(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        parse(text)


def listed(digit: str, **platform: str) -> dict[str, Any]:
    return {"digest": f"sha256:{digit * 64}", "size": 7, "platform": {"os": "linux", **platform}}


def test_of_several_manifests_the_machines_own_is_taken() -> None:
    listing = {
        "manifests": [
            listed("0", architecture="unknown", os="unknown"),
            listed("1", architecture="amd64"),
            listed("2", architecture="arm", variant="v6"),
            listed("3", architecture="arm", variant="v7"),
            listed("4", architecture="arm64", variant="v8"),
        ]
    }
    for machine, digit in (("x86_64", "1"), ("armv7l", "3"), ("armv6l", "2"), ("aarch64", "4")):
        assert manifests.choose(listing, machine) == Blob(f"sha256:{digit * 64}", 7)
    with pytest.raises(ImageError, match="linux/arm/v6, linux/arm/v7, linux/arm64/v8, and this"):
        manifests.choose(listing, "riscv64")
    assert manifests.choose({"config": {}, "layers": []}, "x86_64") is None


@pytest.mark.parametrize(
    ("machine", "architecture", "baseline", "newer"),
    [
        ("x86_64", "amd64", "v1", "v3"),
        ("x86_64", "x86_64", "", "v2"),
        ("aarch64", "arm64", "v8.0", "v9"),
        ("aarch64", "aarch64", "8", "v8.2"),
        ("armv7l", "arm", "7", "8"),
    ],
)
def test_platforms_are_normalised_as_in_containerd(machine, architecture, baseline, newer) -> None:
    too_new = listed("1", architecture=architecture, variant=newer)
    listing = {"manifests": [too_new, listed("2", architecture=architecture, variant=baseline)]}
    assert manifests.choose(listing, machine) == Blob(f"sha256:{'2' * 64}", 7)


@pytest.mark.parametrize(
    ("document", "why"),
    [
        ([], "manifest is malformed"),
        ({"schemaVersion": 1}, "schema version 1"),
        ({"config": {}}, "lacks config or layers"),
        (
            {"config": {"digest": "md5:1", "size": 1}, "layers": []},
            "'md5:1' is not a supported digest",
        ),
        ({"config": {"digest": f"sha256:{HEX}", "size": -1}, "layers": []}, "invalid size -1"),
        (
            {"config": {"size": 1}, "layers": [{"digest": f"sha256:{HEX}", "size": 1}] * 128},
            "it has 128 layers",
        ),
    ],
)
def test_a_manifest_that_cannot_be_says_what_is_wrong(document: Any, why: str) -> None:
    with pytest.raises(ImageError, match=why):
        manifests.parse(document)


def test_a_layer_is_called_by_all_that_is_below_it() -> None:
    one, two = f"sha256:{'1' * 64}", f"sha256:{'2' * 64}"
    both = manifests.layer_names([one, two])
    assert both[0] == manifests.layer_names([one])[0] == "1" * 24
    assert both[1] not in manifests.layer_names([two, one])
    with pytest.raises(ImageError, match="lists 1 layers, but the manifest lists 2"):
        manifests.diff_ids({"rootfs": {"diff_ids": [one]}}, 2)


def test_a_pod_overrides_an_images_command_as_with_docker() -> None:
    image = configuration(
        {"config": {"Entrypoint": ["run"], "Cmd": ["it"], "Env": ["A=b=c"], "StopSignal": "quit"}}
    )
    assert arguments(image, (), ()) == ["run", "it"]
    assert arguments(image, (), ("that",)) == ["run", "that"]
    assert arguments(image, ("do",), ()) == ["do"]
    assert arguments(image, ("do",), ("that",)) == ["do", "that"]
    assert (image.env, image.stop_signal) == ({"A": "b=c"}, "SIGQUIT")
    assert configuration({"config": None}) == configuration([])


def test_an_images_volumes_give_way_to_the_pods() -> None:
    image = configuration({"config": {"Volumes": {"/data/": {}, "/log": {}, "/": {}}}})
    assert anonymous_volumes(image, ["/log/", "/other"]) == ["/data"]


def secret(**auths: Any) -> dict[str, bytes]:
    named = {key.replace("_", "."): value for key, value in auths.items()}
    return {".dockerconfigjson": json.dumps({"auths": named}).encode()}


def test_logins_of_all_pull_secrets_are_tried_the_longest_path_first() -> None:
    packed = base64.b64encode(b"ann:a:b").decode()
    old = {".dockercfg": json.dumps({"https://index.docker.io/v1/": {"auth": packed}}).encode()}
    found = logins_of(
        [
            secret(quay_io={"username": "one", "password": "1"}),
            secret(quay_io={"username": "two", "password": "2"}, broken={"auth": "%"}),
            {".dockerconfigjson": b'{"auths": {"https://quay.io/team": {"auth": "YTpi"}}}'},
            {".dockerconfigjson": b"[]"},
            secret(**{"*_example_com:5000": {"identitytoken": "t", "username": "u"}}),
            old,
        ]
    )
    one, two, team = Login("one", "1"), Login("two", "2"), Login("a", "b")
    assert matching(parse("quay.io/team/app"), found) == (team, one, two)
    assert matching(parse("quay.io/other/app"), found) == (one, two)
    assert matching(parse("r.example.com:5000/app"), found) == (Login("u", "", "t"),)
    assert matching(parse("r.example.com/app"), found) == ()
    assert matching(parse("nginx"), found) == (Login("ann", "a:b"),)


def test_who_could_not_have_pulled_an_image_may_not_use_it() -> None:
    ann, bob = Login("ann", "a"), Login("bob", "b")
    assert may_use([key_of(ann)], [bob, ann])
    assert not may_use([key_of(ann)], [bob])
    assert not may_use([key_of(ann)], [])
    assert may_use([key_of(ann), key_of(None)], [])
    assert "ann" not in key_of(ann)


def test_mirrors_are_pairs_of_hosts() -> None:
    assert mirrors(["docker.io=a:5000", "quay.io=b"]) == [("docker.io", "a:5000"), ("quay.io", "b")]
    with pytest.raises(ValueError, match='--registry-mirrors: Invalid value: "https://a"'):
        mirrors(["docker.io=a", "https://a"])


def test_auto_pulls_only_what_would_not_start_without() -> None:
    here = {"is_here": True, "has_program": True}
    assert wants_image("auto", ["sh"], **here)
    assert not wants_image("auto", ["sh"], is_present=False, has_program=True)
    assert wants_image("auto", ["nginx"], is_present=False, has_program=False)
    assert wants_image("auto", [], is_present=False, has_program=False)
    assert wants_image("always", ["sh"], is_present=False, has_program=True)
    assert not wants_image("never", [], **here)


def test_images_go_between_the_thresholds_those_unused_for_longest_first() -> None:
    policy = Policy()
    assert surplus_bytes(Disk(1000, 160), policy) == 0
    assert surplus_bytes(Disk(1000, 150), policy) == 50
    images = [Image(name, (), 1, used_at=NOW - timedelta(hours=age)) for name, age in
              (("used", 9), ("young", 8), ("old", 3), ("older", 5))]  # fmt: skip
    images.append(Image("never-used", (), 1))
    seen = {each.id: NOW - timedelta(hours=4) for each in images}
    seen["young"] = NOW - timedelta(minutes=1)
    went = removable([*images, Image("new", (), 1)], ["used"], seen, policy, NOW)
    assert [each.id for each in went] == ["older", "never-used", "old"]
