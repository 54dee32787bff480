"""Choosing the Kubernetes version and the feature gates."""

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import releases
from pybernetes.operations.kind import config, create, kind_release, release

HEAD = "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n"
DIGEST = "@sha256:" + "0" * 64
NEAREST = "Kubernetes {} cannot be emulated. The cluster runs {}, the nearest version that can"
PATCH = "kubeadmConfigPatches: ['{kind: ClusterConfiguration, kubernetesVersion: %s}']"


def choose(text: str = "", image: str = "") -> release.Choice:
    return release.choose(config.parse((HEAD + text).encode()), image, release.Default(35))


def version_and_messages(image: str = "") -> tuple[str, list[str]]:
    messages: list[str] = []
    fields = create.release_fields(
        config.DEFAULT, image, lambda text: messages.append(f"WARNING: {text}")
    )
    return fields["kubernetes_version"], messages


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


@pytest.mark.parametrize(
    ("named", "version"), [("1.0", "1.31"), ("1.30", "1.31"), ("1.38", "1.37"), ("1.310", "1.37")]
)
def test_a_version_that_cannot_be_emulated_gets_the_nearest(named: str, version: str) -> None:
    reason = NEAREST.format(named, version)
    image = f"kindest/node:v{named}.2"
    unmet = {f"--image {image}": f"--image {image}: {reason}"}
    assert choose(image=image) == release.Choice(version, "", unmet, [])
    warnings = [f"kubernetesVersion v{named}.2: {reason}"]
    assert choose(PATCH % f"v{named}.2") == release.Choice(version, "", {}, warnings)


@pytest.mark.parametrize("tag", [":latest", DIGEST, ""])
def test_an_image_that_names_no_version_is_unmet_unless_a_setting_names_one(
    tag: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = f"kindest/node{tag}"
    monkeypatch.setenv(kind_release.VARIABLE, "v0.31.0")
    warning = f"--image {image} is ignored, as it names no version: the cluster runs Kubernetes"
    assert version_and_messages(image) == ("1.35", [f"WARNING: {warning} 1.35"])
    monkeypatch.setenv(create.STRICT_VERSION_VARIABLE, "true")
    with pytest.raises(ClusterError, match=f"set {create.VERSION_VARIABLE}"):
        version_and_messages(image)
    monkeypatch.setenv(create.VERSION_VARIABLE, "1.33")
    warning = f"--image {image} names no version: {create.VERSION_VARIABLE} chooses Kubernetes 1.33"
    assert version_and_messages(image) == ("1.33", [f"WARNING: {warning}"])
    choice = choose(PATCH % "v1.32.1", image)
    assert (choice.version, choice.unmet) == ("1.32", {})


def test_the_flag_wins_over_the_control_plane_and_that_over_a_worker() -> None:
    nodes = "nodes: [{role: worker, image: 'kindest/node:v1.31.0'}, {image: 'gpu-node:v1.32.0'}]"
    assert choose(nodes, "kindest/node:v1.33.0") == release.Choice("1.33", "", {}, [])
    choice = choose(nodes)
    worker = "nodes[0].image kindest/node:v1.31.0"
    assert choice.version == "1.32"
    assert choice.unmet == {worker: f"{worker} is ignored: the cluster runs Kubernetes 1.32"}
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
    gate = "InPlacePodVerticalScaling"
    problem = releases.gate_problem(32, "Foo", True)
    assert choose(text % gate, "kindest/node:v1.32.0") == release.Choice(
        "1.32", f"{gate}=true", {}, [f"featureGates.Foo is ignored: {problem}"]
    )


def test_an_unmet_image_gets_a_warning_or_on_request_an_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    image = "kindest/node:v1.29.2"
    monkeypatch.setenv(create.VERSION_VARIABLE, "1.33")
    warning = f"WARNING: --image {image}: {NEAREST.format('1.29', '1.31')}"
    assert version_and_messages(image) == ("1.31", [warning])
    monkeypatch.setenv(create.STRICT_VERSION_VARIABLE, "true")
    with pytest.raises(ClusterError, match="cannot be emulated"):
        version_and_messages(image)


@pytest.mark.parametrize(
    ("requested", "version", "warning_count"),
    [("", "1.36", 0), ("v0.24.0", "1.31", 0), ("v0.8.1", "1.31", 1), ("0.99.0-alpha", "1.37", 1)],
)
def test_a_release_of_kind_chooses_the_version_without_an_image(
    requested: str, version: str, warning_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(kind_release.VARIABLE, requested)
    chosen, messages = version_and_messages()
    assert (chosen, len(messages)) == (version, warning_count)
    assert version_and_messages("kindest/node:v1.33.0") == ("1.33", [])


def test_every_supported_version_has_a_release_of_kind() -> None:
    assert {*kind_release.KUBERNETES.values()} == {*range(releases.OLDEST, releases.LATEST + 1)}
