"""Runs a command in a container with Docker's defaults, or in an imitation of one.

As a program, `COMMAND...`, it runs the command with Docker's capabilities and seccomp profile.
`--no-ptrace` before the command also denies ptrace, as Docker did before version 19.03.
`--no-registers` denies only ptrace's request to read registers.
`--only-user-namespaces` denies no call but their creation, like a host that has turned them off.
"""

import json
import os
import shutil
import subprocess
import sys
from base64 import b64decode
from pathlib import Path

from pybernetes.engine import seccomp, seccomp_default
from pybernetes.engine.shim.traced import ptrace
from pybernetes.linux import namespaces, seccomp_bpf
from pybernetes.linux.capabilities import keep_after_exec
from pybernetes.services.nodeagent.core.pods.capabilities import capabilities, numbers
from pybernetes.services.nodeagent.core.pods.security import Security

from .image_layers import folder, layer, link
from .local_cluster import PYBERNETES, run
from .paths import ROOT

IMITATED = (sys.executable, "-m", __spec__.name)
"""A command prefix, for root."""
SYSTEM = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/alternatives", "/etc/ld.so.cache")


def inner_pytest(suite: Path) -> tuple[str, ...]:
    """Return the command that runs a file of tests as a user's own suite."""
    options = ("--noconftest", "--config-file=/dev/null", f"--rootdir={suite.parent}")
    plugins = ("--disable-plugin-autoload", "-ppybernetes.pytest.plugin", "-pno:cacheprovider")
    return (sys.executable, "-m", "pytest", *options, *plugins, "-qx", str(suite))


def in_docker(*command: str | Path, options: tuple[str, ...], timeout_s: float) -> str:
    """Return a command's output. It runs in the checkout, with the host's programs, read-only."""
    links = [link(each[1:], os.readlink(each)) for each in SYSTEM if os.path.islink(each)]
    files = layer(*links, folder("tmp", 0o1777), folder("home", 0o1777))
    imported = subprocess.run(["docker", "import", "-"], input=files, capture_output=True)
    image = imported.stdout.decode().strip()
    assert image, imported.stderr
    kubectl = Path(str(shutil.which("kubectl"))).resolve()
    shared = {each for each in SYSTEM if os.path.exists(each) and not os.path.islink(each)}
    shared |= {str(ROOT), sys.prefix, sys.base_prefix, str(kubectl)}
    path = f"{PYBERNETES.parent}:{kubectl.parent}:{os.defpath}"
    name = f"test-{image[-12:]}"
    try:
        return run(
            "docker",
            "run",
            f"--name={name}",
            "--network=none",
            f"--workdir={ROOT}",
            *options,
            *(f"--volume={each}:{each}:ro" for each in sorted(shared)),
            f"--env=PATH={path}",
            "--env=HOME=/home",
            image,
            *command,
            timeout_s=timeout_s,
        )
    finally:
        run("docker", "rm", "--force", name)
        run("docker", "rmi", image)


def _main(*command: str) -> None:
    default = capabilities(Security())
    profiles = [seccomp_default.runtime_default(default)]
    if command[0] == "--no-ptrace":
        rule = {"names": ["ptrace"], "action": "SCMP_ACT_ERRNO"}
        profiles.append({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]})
        command = command[1:]
    elif command[0] == "--no-registers":
        rule = seccomp_default.deny_if("ptrace", mask=0xFFFF, bits=ptrace.GETREGSET)
        profiles.append({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]})
        command = command[1:]
    elif command[0] == "--only-user-namespaces":
        rule = seccomp_default.deny_if("unshare", mask=namespaces.USER, bits=namespaces.USER)
        profiles = [{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}]
        command = command[1:]
    for each in profiles:
        seccomp_bpf.load(b64decode(seccomp.compiled(json.dumps(each), default).program))
    keep_after_exec(numbers(default))
    os.execvp(command[0], command)


if __name__ == "__main__":
    _main(*sys.argv[1:])
