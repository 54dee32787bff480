"""pytest's ways to accept a gap, on a cluster whose pods share the host's network."""

import pytest

pytest_plugins = "pytester"

TESTS = """
import pytest

POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "closed"},
    "spec": {"podSelector": {}},
}

@pytest.mark.pybernetes(images="never")
def test_default(pyb):
    pyb.apply(POLICY)

@pytest.mark.pybernetes(images="never", accept_gaps=["network-policy"])
def test_accepted(pyb):
    pyb.apply(POLICY)

@pytest.mark.pybernetes(runtime="fake")
def test_fake(pyb):
    pyb.apply(POLICY)
"""


def test_a_policy_fails_a_test_unless_the_marker_or_the_option_accepts_the_gap(pytester):
    pytester.makepyfile(test_it=TESTS)
    run = pytester.runpytest_subprocess("--tb=line")
    run.assert_outcomes(passed=2, failed=1)
    run.stdout.fnmatch_lines(
        ["*a NetworkPolicy needs what node node-1 lacks*host's network. Fix:*"]
    )
    run = pytester.runpytest_subprocess("-k", "default", "--pyb-accept-gap=network-policy")
    run.assert_outcomes(passed=1)


def test_an_unknown_gap_is_a_usage_error(pytester):
    run = pytester.runpytest_subprocess("--pyb-accept-gap=policies")
    assert run.ret == pytest.ExitCode.USAGE_ERROR
    run.stderr.fnmatch_lines(['*there is no gap "policies"; the gaps are network-policy, *'])
