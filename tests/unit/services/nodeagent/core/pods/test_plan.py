from pybernetes.services.nodeagent.core.pods.plan import CreateSandbox, StopContainer, log_fields


def test_a_step_is_logged_as_plain_fields():
    assert log_fields(CreateSandbox()) == {"step": "CreateSandbox"}
    stop = {"name": "web", "grace_s": 30, "message": "stopping"}
    assert log_fields(StopContainer(**stop, after=("db",))) == {"step": "StopContainer", **stop}
