"""Parsing kind's command line."""

import pytest

from pybernetes.cli import kind


@pytest.mark.parametrize(
    "line",
    [
        "--name load load docker-image a b -q",
        "load -q --name=load docker-image a b",
        "load docker-image a -n load b --quiet=true",
        "-v 0 -nload -q load docker-image -- a b",
    ],
)
def test_flags_may_be_in_any_position(line: str) -> None:
    assert kind.parse(line.split()) == kind.parse(
        ["load", "docker-image", "-q", "-n", "load", "a", "b"]
    )


def test_values_stay_with_their_flags() -> None:
    line = "--kube f --config - --image i --wait 1m --retain=false create cluster"
    found = kind.parse(line.split())
    assert (found.kubeconfig, found.config, found.image, found.wait) == ("f", "-", "i", "1m")
    assert not found.retain


@pytest.mark.parametrize("line", ["--image i get clusters", "load docker-image a --name"])
def test_a_flag_of_another_command_or_without_a_value_is_an_error(line: str) -> None:
    with pytest.raises(SystemExit, match="1"):
        kind.parse(line.split())


@pytest.mark.parametrize(
    ("source", "tag", "code", "message"),
    [
        ("v1.36.1", "v1.36.1", 0, "WARNING: nothing was built"),
        ("v1.36.1", "latest", 1, "ERROR: the tag of --image"),
        ("./kubernetes", "v1.36.1", 1, "ERROR: cannot build a node image"),
    ],
)
def test_building_an_image_succeeds_only_if_its_tag_gives_the_same_cluster(
    source: str, tag: str, code: int, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert kind.main(["build", "node-image", source, f"--image=kindest/node:{tag}"]) == code
    assert capsys.readouterr().err.startswith(message)


@pytest.mark.parametrize(("requested", "release"), [("", "0.30.0"), ("v0.31.0", "0.31.0")])
def test_the_version_is_the_requested_release_beside_our_name(
    requested: str,
    release: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("PYBERNETES_KIND_VERSION", requested)
    assert kind.main(["version"]) == 0
    assert capsys.readouterr().out.startswith(f"kind v{release} pybernetes-")
    assert kind.main(["version", "-q"]) == 0
    with pytest.raises(SystemExit, match="0"):
        kind.main(["--version"])
    assert capsys.readouterr().out == f"{release}\nkind version {release}\n"


def test_a_malformed_release_is_an_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PYBERNETES_KIND_VERSION", "latest")
    assert kind.main(["version"]) == 1
    with pytest.raises(SystemExit, match="1"):
        kind.main(["--version"])
    error = "ERROR: PYBERNETES_KIND_VERSION: 'latest' is not a release of kind, such as v0.31.0\n"
    assert capsys.readouterr().err == error * 2
