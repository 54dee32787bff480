"""Choosing the Kubernetes version and the feature gates."""

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import releases
from pybernetes.operations.kind import config, create, release

HEAD = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"
DIGEST = "@sha256:" + "0" * 64


def choose(text: str = "", image: str = "") -> release.Choice:
    return release.choose(config.parse((HEAD + text).encode()), image, 35)


@pytest.mark.parametrize(
    ("image", "version"),
    [
        ("", "1.35"),
        (f"kindest/node:v1.31.4{DIGEST}", "1.31"),
        ("localhost:5000/kindest/node:v1.36.1-arm64", "1.36"),
        ("kindest/node:v1.32", "1.32"),
    ],
)
def test_the_tag_of_an_image_chooses_the_version(image: str, version: str) -> None:
    assert choose(image=image) == release.Choice(version, "", {}, [])


@pytest.mark.parametrize("tag", [":v1.30.13", ":v1.38.0", ":v1.310.0", ":latest", DIGEST, ""])
def test_an_image_without_a_supported_version_is_unmet(tag: str) -> None:
    image = f"kindest/node{tag}"
    assert choose(image=image) == release.Choice("1.35", "", {"--image": image}, [])


def test_the_flag_wins_over_the_control_plane_and_that_over_a_worker() -> None:
    nodes = "nodes: [{role: worker, image: 'kindest/node:v1.31.0'}, {image: 'gpu-node:v1.32.0'}]"
    assert choose(nodes, "kindest/node:v1.33.0") == release.Choice("1.33", "", {}, [])
    choice = choose(nodes)
    assert (choice.version, choice.unmet) == ("1.32", {"nodes[0].image": "kindest/node:v1.31.0"})
    assert choice.warnings[0].startswith("nodes[1].image gpu-node:v1.32.0 only chooses the")


@pytest.mark.parametrize(
    "text",
    [
        "featureGates: {%s: true, Foo: true}",
        "kubeadmConfigPatches: ['{kind: KubeletConfiguration,"
        " featureGates: {%s: true, Foo: true}}']",
        "kubeadmConfigPatches: ['{kind: ClusterConfiguration,"
        ' apiServer: {extraArgs: {feature-gates: "%s=true,Foo=true"}}}\']',
    ],
)
def test_a_gate_that_cannot_be_set_is_left_out_with_a_warning(text: str) -> None:
    gate, problem = "InPlacePodVerticalScaling", releases.gate_problem(32, "Foo", True)
    assert choose(text % gate, "kindest/node:v1.32.0") == release.Choice(
        "1.32", f"{gate}=true", {}, [f"featureGates.Foo is ignored: {problem}"]
    )


def test_an_unmet_image_gets_a_warning_or_on_request_an_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    image, messages = "kindest/node:v1.29.2", list[str]()
    create.release_fields(config.DEFAULT, image, messages.append)
    assert messages == [f"WARNING: --image {image} is ignored: the cluster runs Kubernetes 1.36"]
    monkeypatch.setenv(create.STRICT_VARIABLE, "true")
    with pytest.raises(ClusterError, match="cannot be emulated"):
        create.release_fields(config.DEFAULT, image, print)
