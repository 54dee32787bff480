"""The command `pybernetes envtest`, for test suites that use controller-runtime's envtest.

It writes scripts named `etcd` and `kube-apiserver` that stand in for those programs, and prints
their directory.
"""

import argparse
import os
import sys

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import releases
from pybernetes.operations.envtest import assets

from .arguments import Commands


def add_command(commands: Commands) -> None:
    help = "Print a directory for envtest's KUBEBUILDER_ASSETS. It has etcd and kube-apiserver."
    add = commands.add("envtest", _envtest, help).add_argument
    help = f"Kubernetes version, {releases.SUPPORTED}, such as 1.33, 1.33.x or latest"
    help += f" (default {releases.DEFAULT.name})"
    add("version", nargs="?", default="", metavar="VERSION", help=help)
    help = "where to create the directory (default ~/.cache/pybernetes/envtest)"
    add("--bin-dir", metavar="DIR", help=help)


def _envtest(arguments: argparse.Namespace) -> int:
    if os.environ.get("USE_EXISTING_CLUSTER", "").lower() == "true":
        print(
            "Warning: USE_EXISTING_CLUSTER=true makes envtest ignore KUBEBUILDER_ASSETS and use the"
            " cluster of your kubeconfig. To prevent that, run `unset USE_EXISTING_CLUSTER`.",
            file=sys.stderr,
        )
    cache = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    parent = data_dirs.resolve(arguments.bin_dir or f"{cache}/pybernetes/envtest")
    # In setup-envtest, "1.33.x!" asks for the newest patch release. Only the minor matters here.
    version = arguments.version.removesuffix("!")
    try:
        release = releases.parse(version)
    except ValueError as error:
        # A Makefile's $(shell ...) ignores our exit code, and without a directory envtest would
        # look for other programs. So the suite gets a kube-apiserver that repeats the error.
        print(assets.write(version, parent))
        raise ClusterError(str(error)) from error
    print(assets.write(release.name, parent))
    return 0
