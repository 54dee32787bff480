"""A failure that one of the host's AppArmor profiles may explain."""

from pybernetes.formats.apparmor_profiles import CONTAINERS_COMMAND
from tests.support.scenes import Scene, crashing

TEXT = "The host's AppArmor profile /usr/sbin/mysqld confines a program of this image"


def test_a_crash_names_the_profile_with_our_fix_and_not_with_the_events():
    scene = Scene()
    pod = scene.pod("db", crashing())
    scene.event(pod, "BackOff", "Back-off restarting failed container", first=60)
    scene.event(pod, "HostAppArmorProfile", f"{TEXT}. Fix: sudo reboot", first=70, last=1)
    [finding] = scene.everything()
    assert finding.evidence[-1] == f"{TEXT}."
    assert finding.steps[-1].endswith(CONTAINERS_COMMAND)
