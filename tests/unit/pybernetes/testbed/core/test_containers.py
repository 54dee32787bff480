"""What an operator that runs as a process is told that it lacks."""

from pybernetes.testbed.core.containers import omission_notes
from tests.support.builders import pod


def test_each_part_of_the_pod_that_is_not_used_gets_a_note():
    token = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}
    main = {"name": "main", "command": ["python", "main.py"], "env": [{"name": "PATH"}]}
    main["volumeMounts"] = [{"name": "token", "mountPath": "/token"}]
    subject = pod(containers=[main], volumes=[token])
    assert [*omission_notes(subject, subject.spec.containers[0])] == [
        "The command replaces `python main.py`.",
        "These variables are not taken from the Deployment: PATH.",
        "Volume token at /token is replaced by an emptyDir.",
    ]
