"""What users publish from a failed CI job has no Secret's value."""

import base64
import sys

import pytest

from pybernetes.operations.kind import pod_logs
from pybernetes.pytest import evidence

pytest_plugins = ["pytester"]

TOKEN = "made-up-token-4711"
FORMS = (TOKEN, base64.b64encode(TOKEN.encode()).decode())
SECRET = f"{{apiVersion: v1, kind: Secret, metadata: {{name: a}}, stringData: {{t: {TOKEN}}}}}"
POD = """
apiVersion: v1
kind: Pod
metadata: {name: talker}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: shell:1
    command: [sh, -c, 'echo "token $t" | tee /dev/termination-log; exit 1']
    envFrom: [{secretRef: {name: a}}]
"""
FAILING_TEST = """
import os, pytest

@pytest.mark.pybernetes(runtime="fake", isolation="cluster")
def test_fails(pyb):
    token = os.environ["TOKEN"]
    pyb.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"},
               "stringData": {"t": token}})
    print("using", token)
    secret = pyb.get("secret", "a")
    pyb.delete("secret", "a")
    assert not secret["data"]["t"]
"""


def text_of_files(directory):
    return "\n".join(path.read_text() for path in directory.rglob("*") if path.is_file())


@pytest.mark.needs("kubectl")
def test_logs_objects_and_the_message_of_a_wait(pyb, tmp_path):
    pyb.kubectl("apply", "-f", "-", stdin=SECRET)  # with the last-applied annotation
    pyb.apply(POD)
    pyb.wait("pod", "talker", "jsonpath={.status.phase}=Failed")
    texts = []
    for kind, name, until in (("pod", "talker", "Ready"), ("secret", "a", "jsonpath={.data.t}=x")):
        with pytest.raises(AssertionError, match=r"\(hidden\)") as failure:
            pyb.wait(kind, name, until, timeout_s=0.5)
        texts.append(str(failure.value))
    texts.append(evidence.save(pyb, tmp_path / "failure", ""))
    pod_logs.export(pyb.cluster.spec, tmp_path / "kind")
    for directory in ("failure", "kind"):
        assert "token (hidden)\n" in text_of_files(tmp_path / directory)
    everything = "\n".join([*texts, text_of_files(tmp_path)])
    assert [form for form in FORMS if form in everything] == []


def test_pytests_report_even_if_the_secret_is_gone(pytester, monkeypatch):
    monkeypatch.setenv("TOKEN", TOKEN)
    (pytester.path / "test_it.py").write_text(FAILING_TEST)
    flags = ("--showlocals", "--junitxml=out/junit.xml", "-o", "junit_logging=all")
    result = pytester.run(sys.executable, "-m", "pytest", "--pyb-failures=out", *flags)
    result.assert_outcomes(failed=1)
    assert "using (hidden)" in result.stdout.lines
    everything = result.stdout.str() + text_of_files(pytester.path / "out")
    assert [form for form in FORMS if form in everything] == []
