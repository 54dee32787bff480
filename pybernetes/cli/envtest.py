"""The command `pybernetes envtest`."""

import argparse
import os

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import releases
from pybernetes.operations.envtest import assets

from .arguments import Commands


def add_command(commands: Commands) -> None:
    help = "Print a directory for envtest's KUBEBUILDER_ASSETS. It has etcd and kube-apiserver."
    add = commands.add("envtest", _envtest, help).add_argument
    help = f"Kubernetes version, {releases.SUPPORTED}, such as 1.33 or 1.33.x (default: the latest)"
    add("version", nargs="?", default="", metavar="VERSION", help=help)
    help = "where to create the directory (default ~/.cache/pybernetes/envtest)"
    add("--bin-dir", metavar="DIR", help=help)


def _envtest(arguments: argparse.Namespace) -> int:
    try:  # setup-envtest's "!" asks for the newest patch release
        release = releases.Release(releases.minor_of(arguments.version.removesuffix("!")))
    except ValueError as error:
        raise ClusterError(str(error)) from error
    cache = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    parent = data_dirs.resolve(arguments.bin_dir or f"{cache}/pybernetes/envtest")
    print(assets.write(release, parent))
    return 0
