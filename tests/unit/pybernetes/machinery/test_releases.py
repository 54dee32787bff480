import pytest

from pybernetes.machinery import release_table, releases
from pybernetes.machinery.releases import DEFAULT, LATEST, OLDEST, Release


@pytest.mark.parametrize("text", ["1.33", "v1.33", "1.33.4", "v1.33.x"])
def test_the_patch_number_makes_no_difference(text):
    assert releases.parse(text) == Release(33)


@pytest.mark.parametrize(
    "text", ["1.30", "1.38", "2.33", "1.33.", "newest", "1.3", "1.٣٣", "1.33\n"]
)
def test_an_unsupported_version_names_the_range(text):
    with pytest.raises(ValueError, match=r"is not supported; choose one of 1\.31 to 1\.37"):
        releases.parse(text)


def test_the_default_stays_behind_the_latest():
    assert (releases.parse(""), releases.parse("latest")) == (Release(36), Release(LATEST))


def test_a_gate_is_off_without_those_that_it_needs():
    release = releases.parse("1.37", ["ClusterTrustBundle=false"])
    assert release.disables("ClusterTrustBundleProjection")
    assert not Release(37).disables("ClusterTrustBundleProjection")


def test_a_misspelt_gate_is_not_taken_for_on():
    with pytest.raises(KeyError):
        DEFAULT.disables("HPAScaleToOne")


def test_gates_that_are_already_as_requested_change_nothing():
    gates = ["ImageVolume=true", " SidecarContainers = True", "NodeSwap=false", "AllAlpha=false"]
    assert releases.parse("", gates) == DEFAULT


def test_the_last_value_of_a_gate_counts():
    release = releases.parse("1.33", ["ImageVolume=false", "ImageVolume=true"])
    assert (release.disables("ImageVolume"), Release(33).disables("ImageVolume")) == (False, True)


def test_a_gate_switches_its_resources():
    on, off = (releases.parse("1.32", [f"InPlacePodVerticalScaling={it}"]) for it in (True, False))
    assert (on.serves("", "pods/resize"), off.serves("", "pods/resize")) == (True, False)


@pytest.mark.parametrize(
    ("version", "entry", "problem"),
    [
        ("1.36", "ImageVolume", "'ImageVolume' must be NAME=true or NAME=false"),
        ("1.36", "ImageVolume=yes", "must be NAME=true or NAME=false"),
        ("1.36", "ImageVolumes=true", "ImageVolumes is unknown"),
        ("1.36", "ImageVolume=false", "ImageVolume is locked to true in Kubernetes 1.36"),
        ("1.31", "EnvFiles=true", "EnvFiles does not exist in Kubernetes 1.31"),
        ("1.33", "DynamicResourceAllocation=true", "needs an alpha or beta API"),
        ("1.36", "ClusterTrustBundleProjection=true", "needs an alpha or beta API"),
        ("1.37", "HostnameOverride=false", "HostnameOverride is locked to true"),
        ("1.37", "EmptyDirVolumeMode=true", "EmptyDirVolumeMode is not implemented"),
        ("1.36", "NodeSwap=true", "NodeSwap is not implemented"),
        ("1.36", "MemoryQoS=true", "MemoryQoS is not implemented"),
        ("1.31", "SidecarContainers=false", "SidecarContainers cannot be disabled"),
    ],
)
def test_a_gate_that_cannot_be_honoured_is_named(version, entry, problem):
    with pytest.raises(ValueError, match=problem):
        releases.parse(version, [entry])


def test_raising_the_version_removes_no_resource_and_only_the_listed_fields():
    removed = {*Release(LATEST).without("fields")}
    assert len(removed) == 2
    for key in ("resources", "fields"):
        missing = [{*Release(minor).without(key)} - removed for minor in range(OLDEST, LATEST + 1)]
        assert all(map(set.issuperset, missing, missing[1:]))


def test_every_unimplemented_gate_exists():
    table = release_table.load()
    assert table.unimplemented - {*table.gates, *table.fixed} == set()


def test_no_warning_pattern_starts_with_a_wildcard():
    """It would be tried at every position of a warning, which can quote a user's long value."""
    patterns = Release(OLDEST).without("warnings")
    assert patterns
    assert [each for each in patterns if each.startswith((".", "\\", "[", "("))] == []
