"""Choosing the Kubernetes version and the feature gates."""

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import releases
from pybernetes.operations.kind import config, create, kind_release, release

HEAD = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"
DIGEST = "@sha256:" + "0" * 64
LACKED = f"only Kubernetes {releases.SUPPORTED} can be emulated"
PATCH = "kubeadmConfigPatches: ['{kind: ClusterConfiguration, kubernetesVersion: %s}']"


def choose(text: str = "", image: str = "") -> release.Choice:
    return release.choose(config.parse((HEAD + text).encode()), image, release.Default(35))


def version_of(image: str = "") -> str:
    return create.spec_fields("a", config.DEFAULT, image, warn=print)["kubernetes_version"]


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
    assert choose(image=image) == release.Choice(version, "", [], [])


@pytest.mark.parametrize("named", ["1.0", "1.30", "1.38", "1.310"])
def test_a_version_that_cannot_be_emulated_is_refused(named: str) -> None:
    image = f"kindest/node:v{named}.2"
    assert choose(image=image).problems == [f"--image {image}: {LACKED}"]
    assert choose(PATCH % f"v{named}.2").problems == [f"kubernetesVersion v{named}.2: {LACKED}"]


@pytest.mark.parametrize("tag", [":latest", DIGEST, ""])
def test_an_image_that_names_no_version_is_refused_unless_a_setting_names_one(
    tag: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = f"kindest/node{tag}"
    monkeypatch.setenv(kind_release.VARIABLE, "v0.31.0")
    with pytest.raises(ClusterError, match=f"set {release.VERSION_VARIABLE}"):
        version_of(image)
    monkeypatch.setenv(release.VERSION_VARIABLE, "1.33")
    assert version_of(image) == "1.33"
    choice = choose(PATCH % "v1.32.1", image)
    assert (choice.version, choice.problems) == ("1.32", [])


def test_the_flag_wins_over_the_control_plane_and_that_over_a_worker() -> None:
    nodes = "nodes: [{role: worker, image: 'kindest/node:v1.31.0'}, {image: 'gpu-node:v1.32.0'}]"
    assert choose(nodes, "kindest/node:v1.33.0") == release.Choice("1.33", "", [], [])
    choice = choose(nodes)
    worker = "nodes[0].image kindest/node:v1.31.0"
    assert choice.version == "1.32"
    assert choice.problems == [
        f"{worker}: all nodes have one version, and another setting chooses 1.32"
    ]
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
def test_a_gate_that_cannot_be_set_is_refused(text: str) -> None:
    gate = "InPlacePodVerticalScaling"
    problem = releases.gate_problem(32, "Foo", True)
    assert choose(text % gate, "kindest/node:v1.32.0") == release.Choice(
        "1.32", f"{gate}=true", [f"featureGates.Foo: {problem}"], []
    )


@pytest.mark.parametrize(("requested", "version"), [("", "1.36"), ("v0.24.0", "1.31")])
def test_a_release_of_kind_chooses_the_version_without_an_image(
    requested: str, version: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(kind_release.VARIABLE, requested)
    assert version_of() == version


@pytest.mark.parametrize("requested", ["v0.8.1", "0.99.0-alpha"])
def test_a_release_of_kind_whose_version_we_lack_needs_an_image(
    requested: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(kind_release.VARIABLE, requested)
    with pytest.raises(ClusterError, match="its default Kubernetes version cannot be emulated"):
        version_of()
    assert version_of("kindest/node:v1.33.0") == "1.33"


def test_every_supported_version_has_a_release_of_kind() -> None:
    assert {*kind_release.KUBERNETES.values()} == {*range(releases.OLDEST, releases.LATEST + 1)}
