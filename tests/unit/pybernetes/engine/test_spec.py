import json
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.engine.spec import MODES, TRACED, Mount, Spec

MOUNT = Mount("/host", "/data", read_only=True)


@pytest.mark.parametrize("mode", MODES.values(), ids=MODES)
def test_a_spec_survives_its_file(mode):
    spec = Spec(mode, {"image": "web"}, argv=["sh"], uid=0, capabilities=[], mounts=[MOUNT])
    parsed = Spec.parse(json.loads(json.dumps(spec.format())))
    assert json.dumps(parsed) == json.dumps(spec)


@pytest.mark.invariant
def test_the_spec_of_a_container_that_0_3_0_traces_is_read():
    mount = {**MOUNT._asdict(), "optional": False, "provisioned": ""}
    tree = {"mode": "plain", "traced": True, "pod_ip": "127.1.0.2", "netns": None, "etc": None}
    spec = Spec.parse({**tree, "mounts": [mount], "image": "web"})
    assert spec._replace(labels={}) == Spec(TRACED, ip="127.1.0.2", mounts=[MOUNT])
    assert spec.labels["image"] == "web"


@pytest.mark.sampled
@pytest.mark.parametrize("module", ["shim.server", "shim.traced.tracer", "images.unpack"])
def test_a_bare_interpreter_loads_only_the_engine_and_system_calls(module):
    code = (
        f"import sys; sys.path.append('.'); import pybernetes.engine.{module}; print(*sys.modules)"
    )
    command = (sys.executable, "-I", "-S", "-c", code)
    loaded = subprocess.check_output(command, cwd=Path(__file__).parents[4], text=True).split()
    ours = {name.split(".")[1] for name in loaded if name.startswith("pybernetes.")}
    assert ours <= {"engine", "formats", "linux", "primitives"}
    # `threading` cannot be avoided: ctypes imports it.
    assert not {"asyncio", "dataclasses", "subprocess"} & {*loaded}
