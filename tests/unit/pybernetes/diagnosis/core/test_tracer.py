"""Failures that a limit of the tracer explains, and similar ones that it does not."""

import pytest

from pybernetes.diagnosis.core.tracer import with_log
from pybernetes.machinery.host_restrictions import APPARMOR, SANDBOX
from tests.support.scenes import Scene, crashing

NOT_ISOLATED = f"The container runs under a tracer, with only partial isolation, because {APPARMOR}"
REFUSED = "The tracer refused 'ptrace'. The container is traced"
WAY_OUT = f"If that is the cause, leave the tracer on the node's host: {APPARMOR.fix}"


def finding_with(reason, message, *, age=1, loop_age=60):
    scene = Scene()
    pod = scene.pod("web", crashing())
    scene.event(pod, "BackOff", "Back-off restarting failed container", first=loop_age)
    scene.event(pod, reason, message, first=900, last=age)
    [finding] = scene.everything()
    return finding


@pytest.mark.parametrize("text", [REFUSED, f"refused 'x, because {SANDBOX.cause}. Fix: reboot'"])
def test_a_refusal_is_reported_with_this_releases_fix(text):
    finding = finding_with("TracerLimit", f"{text}, because {APPARMOR._replace(fix='reboot')}")
    assert (finding.evidence[-1], finding.next) == (f"{text}, because {APPARMOR.cause}.", WAY_OUT)


@pytest.mark.parametrize(("loop_age", "is_blamed"), [(800, True), (60, False)])
def test_an_old_event_counts_only_within_the_same_crash_loop(loop_age, is_blamed):
    refusal = finding_with(
        "TracerLimit", f"{REFUSED}, because {APPARMOR}", age=300, loop_age=loop_age
    )
    traced = finding_with("NotIsolated", NOT_ISOLATED, age=300, loop_age=loop_age)
    steps = refusal.next, with_log(traced, ["can only run as pid 1"]).next
    assert [each == WAY_OUT for each in steps] == [is_blamed] * 2


@pytest.mark.parametrize(
    ("line", "limit"),
    [
        ("s6-overlay-suexec: fatal: can only run as pid 1", "is not PID 1"),
        ("init: must be run as PID 1", "is not PID 1"),
        ("Explicit --user argument required to run as user manager.", "is not PID 1"),
        ("io_uring_queue_init failed: Function not implemented", "cannot use io_uring"),
        ("mount: /mnt: permission denied.", "cannot mount"),
        ("mount: /mnt: must be superuser to use mount.", "cannot mount"),
        ("unshare: unshare failed: Operation not permitted", "cannot mount"),
        ("iptables v1.8.9 (nf_tables): Permission denied (you must be root)", "cannot change"),
        ("RTNETLINK answers: Operation not permitted", "cannot change"),
        ("hostname: sethostname: Operation not permitted", "cannot change"),
    ],
)
def test_a_limit_in_the_log_is_named_only_for_a_traced_container(line, limit):
    finding = with_log(finding_with("NotIsolated", NOT_ISOLATED), [line])
    assert finding.evidence[-1].startswith(f"It {limit}")
    assert finding.next == WAY_OUT
    assert "tracer" not in with_log(finding_with("Unrelated", NOT_ISOLATED), [line]).next


@pytest.mark.parametrize(
    "log",
    [
        ["chown: changing ownership of '/data': Operation not permitted"],
        ["open /mount/config.yaml: permission denied"],
        ["cannot write to the volume mount /data: permission denied"],
        ["mkdir /var/lib/nft/iptables-rules: permission denied"],
        ["Running as PID 1", "io_uring is disabled", "frobnicate: Function not implemented"],
    ],
)
def test_the_tracer_is_not_blamed_for_other_errors(log):
    finding = finding_with("NotIsolated", NOT_ISOLATED)
    assert (with_log(finding, log).evidence, with_log(finding, log).next) == (
        finding.evidence,
        finding.next,
    )
