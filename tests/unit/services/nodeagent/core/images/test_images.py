import base64
import json
import tracemalloc
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from pybernetes.engine.core import manifests
from pybernetes.engine.core.configuration import anonymous_volumes, arguments, configuration
from pybernetes.engine.core.logins import Login, key_of, matching
from pybernetes.engine.core.manifests import Blob, ImageError
from pybernetes.engine.core.references import alias_for, is_loaded, parse
from pybernetes.services.nodeagent.core.images.garbage import (
    Disk,
    Policy,
    removable_images,
    surplus_bytes,
)
from pybernetes.services.nodeagent.core.images.pull_secrets import logins_of, may_use
from pybernetes.services.nodeagent.core.images.sources import mirrors, wants_image
from pybernetes.services.nodeagent.core.pods.observed import Image

HEX = "0123456789abcdef" * 4
NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("typed", "actual", "alias"),
    [
        ("shop:dev", "localhost/shop:dev", "docker.io/library/shop:dev"),
        ("shop", "quay.io/team/shop:latest", "docker.io/library/shop:latest"),
        ("team/shop:dev", "localhost/team/shop:dev", "docker.io/team/shop:dev"),
        ("shop:dev", "docker.io/library/shop:dev", None),
        ("localhost/shop:dev", "localhost/shop:dev", None),
        ("shop:dev", "localhost/workshop:dev", None),
        (HEX[:12], "localhost/shop:latest", None),
        (HEX, f"sha256:{HEX}", None),
    ],
)
def test_a_short_name_that_an_engine_resolves_otherwise_is_an_alias(typed, actual, alias):
    assert alias_for(typed=typed, actual=actual) == alias


@pytest.mark.parametrize(
    ("text", "expected"),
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
def test_image_references_are_normalized(text: str, expected: str | None) -> None:
    assert str(parse(text)) == (expected or text)


@pytest.mark.parametrize(
    ("text", "message"),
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
def test_invalid_reference_is_rejected_with_dockers_message(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse(text)


def index_entry(digit: str, **platform: str) -> dict[str, Any]:
    return {"digest": f"sha256:{digit * 64}", "size": 7, "platform": {"os": "linux", **platform}}


def test_image_is_loaded_unless_it_has_a_digest_of_its_repository() -> None:
    digest = "sha256:" + "a" * 64
    assert is_loaded(parse("shop:dev"), ["shop:dev"])
    assert is_loaded(parse("shop:dev"), ["shop:dev", f"nginx@{digest}"])
    assert not is_loaded(parse("shop:dev"), ["shop:dev", f"shop@{digest}"])
    assert not is_loaded(parse("shop:dev"), [f"docker.io/library/shop@{digest}"])
    assert not is_loaded(parse("localhost:5000/shop"), [f"localhost:5000/shop@{digest}"])


def test_index_resolves_to_the_manifest_for_the_hosts_platform() -> None:
    listing = {
        "manifests": [
            index_entry("0", architecture="unknown", os="unknown"),
            index_entry("1", architecture="amd64"),
            index_entry("2", architecture="arm", variant="v6"),
            index_entry("3", architecture="arm", variant="v7"),
            index_entry("4", architecture="arm64", variant="v8"),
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
    too_new = index_entry("1", architecture=architecture, variant=newer)
    listing = {
        "manifests": [too_new, index_entry("2", architecture=architecture, variant=baseline)]
    }
    assert manifests.choose(listing, machine) == Blob(f"sha256:{'2' * 64}", 7)


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ([], "manifest is malformed"),
        ({"schemaVersion": 1}, "schema version 1"),
        ({"config": None}, "lacks a config"),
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
def test_invalid_manifest_raises_a_descriptive_error(document: Any, message: str) -> None:
    with pytest.raises(ImageError, match=message):
        manifests.parse(document)


def test_layer_name_is_derived_from_its_chain_id() -> None:
    one = f"sha256:{'1' * 64}"
    two = f"sha256:{'2' * 64}"
    both = manifests.layer_names([one, two])
    assert both[0] == manifests.layer_names([one])[0] == "1" * 24
    assert both[1] not in manifests.layer_names([two, one])
    with pytest.raises(ImageError, match="lists 1 layers, but the manifest lists 2"):
        manifests.diff_ids({"rootfs": {"diff_ids": [one]}}, 2)


def test_command_and_args_override_entrypoint_and_cmd() -> None:
    image = configuration(
        {"config": {"Entrypoint": ["run"], "Cmd": ["it"], "Env": ["A=b=c"], "StopSignal": "quit"}}
    )
    assert arguments(image, (), ()) == ["run", "it"]
    assert arguments(image, (), ("that",)) == ["run", "that"]
    assert arguments(image, ("do",), ()) == ["do"]
    assert arguments(image, ("do",), ("that",)) == ["do", "that"]
    assert (image.env, image.stop_signal) == ({"A": "b=c"}, "SIGQUIT")
    assert configuration({"config": None}) == configuration([])


def test_pod_mounts_override_the_images_volumes() -> None:
    image = configuration({"config": {"Volumes": {"/data/": {}, "/log": {}, "/": {}}}})
    assert anonymous_volumes(image, ["/log/", "/other"]) == ["/data"]


def secret(**auths: Any) -> dict[str, bytes]:
    by_registry = {key.replace("_", "."): value for key, value in auths.items()}
    return {".dockerconfigjson": json.dumps({"auths": by_registry}).encode()}


def test_pull_secret_credentials_are_tried_longest_path_first() -> None:
    encoded = base64.b64encode(b"ann:a:b").decode()
    old = {".dockercfg": json.dumps({"https://index.docker.io/v1/": {"auth": encoded}}).encode()}
    logins = logins_of(
        [
            secret(quay_io={"username": "one", "password": "1"}),
            secret(quay_io={"username": "two", "password": "2"}, broken={"auth": "%"}),
            {".dockerconfigjson": b'{"auths": {"https://quay.io/team": {"auth": "YTpi"}}}'},
            {".dockerconfigjson": b"[]"},
            secret(**{"*_example_com:5000": {"identitytoken": "t", "username": "u"}}),
            old,
        ]
    )
    one = Login("one", "1")
    two = Login("two", "2")
    team = Login("a", "b")
    assert matching(parse("quay.io/team/app"), logins) == (team, one, two)
    assert matching(parse("quay.io/other/app"), logins) == (one, two)
    assert matching(parse("r.example.com:5000/app"), logins) == (Login("u", "", "t"),)
    assert matching(parse("r.example.com/app"), logins) == ()
    assert matching(parse("nginx"), logins) == (Login("ann", "a:b"),)


def test_long_registry_patterns_of_pull_secrets_are_not_kept() -> None:
    image = parse("quay.io/app")
    padding = "x" * 20_000
    tracemalloc.start()
    try:
        for number in range(5):
            assert matching(image, {f"*{padding}{number}.io": (Login("ann", "a"),)}) == ()
        assert tracemalloc.get_traced_memory()[0] < len(padding)
    finally:
        tracemalloc.stop()


def test_cached_image_requires_credentials_that_pulled_it() -> None:
    ann = Login("ann", "a")
    bob = Login("bob", "b")
    assert may_use([key_of(ann)], [bob, ann])
    assert not may_use([key_of(ann)], [bob])
    assert not may_use([key_of(ann)], [])
    assert may_use([key_of(ann), key_of(None)], [])
    assert "ann" not in key_of(ann)


def test_registry_mirrors_are_parsed_as_host_pairs() -> None:
    assert mirrors(["docker.io=a:5000", "quay.io=b"]) == [("docker.io", "a:5000"), ("quay.io", "b")]
    with pytest.raises(ValueError, match='--registry-mirrors: Invalid value: "https://a"'):
        mirrors(["docker.io=a", "https://a"])


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("docker.io=ftp://a", "the scheme must be http or https"),
        ("docker.io=https:///v2", "the mirror has no host"),
        ("docker.io=jo:secret@a/b?c", "only ?override_path may follow the path"),
        ("docker.io=jo:secret/secret@a", 'write "/" in a password as %2F'),
        ("docker.io/team=a", "must have the form"),
    ],
)
def test_an_invalid_mirror_is_refused_without_its_password(text: str, problem: str) -> None:
    with pytest.raises(ValueError, match="--registry-mirrors: Invalid value") as error:
        mirrors([text])
    assert problem in str(error.value)
    assert "secret" not in str(error.value)


def test_auto_mode_pulls_only_if_the_host_lacks_the_command() -> None:
    on_host = {"is_present": True, "has_program": True}
    assert wants_image("auto", ["sh"], **on_host)
    assert not wants_image("auto", ["sh"], is_present=False, has_program=True)
    assert wants_image("auto", ["nginx"], is_present=False, has_program=False)
    assert wants_image("auto", [], is_present=False, has_program=False)
    assert wants_image("always", ["sh"], is_present=False, has_program=True)
    assert not wants_image("never", [], **on_host)


def test_image_gc_uses_thresholds_and_removes_least_recently_used_first() -> None:
    policy = Policy()
    assert surplus_bytes(Disk(1000, 160), policy) == 0
    assert surplus_bytes(Disk(1000, 150), policy) == 50
    images = [Image(name, (), 1, used_at=NOW - timedelta(hours=age)) for name, age in
              (("used", 9), ("young", 8), ("old", 3), ("older", 5))]  # fmt: skip
    images.append(Image("never-used", (), 1))
    first_seen = {each.id: NOW - timedelta(hours=4) for each in images}
    first_seen["young"] = NOW - timedelta(minutes=1)
    removed = removable_images([*images, Image("new", (), 1)], ["used"], first_seen, policy, NOW)
    assert [each.id for each in removed] == ["older", "never-used", "old"]
