"""`pybernetes protos`: the `.proto` files from which gRPC clients generate their stubs."""

import argparse
from pathlib import Path

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError

from .arguments import Commands

PACKAGE = Path(__file__).parents[1]
SOURCES = (PACKAGE / "protos", PACKAGE.parent / "protos")
"""The location of the files in a wheel, and in a checkout."""


def add_command(commands: Commands) -> None:
    help = "Write the .proto files of the gRPC APIs to a directory."
    add = commands.add("protos", _protos, help).add_argument
    add("directory", metavar="DIR", type=Path, help="output, for protoc -I DIR")


def _protos(arguments: argparse.Namespace) -> int:
    directory = data_dirs.expand(arguments.directory)
    print(f"Wrote {_write(directory)} .proto files to {directory}")
    return 0


def _write(directory: Path) -> int:
    """Copy the files into a directory, replacing older copies; return how many.

    Raises ClusterError.
    """
    source = next((path for path in SOURCES if path.is_dir()), None)
    if source is None:
        raise ClusterError(f"{SOURCES[0]} is missing; install the package again")
    files = sorted(source.rglob("*.proto"))
    for file in files:
        target = directory / file.relative_to(source)
        content = file.read_bytes()
        try:
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)
        except (FileExistsError, NotADirectoryError) as error:
            blocker = next(path for path in target.parents if path.is_symlink() or path.exists())
            raise ClusterError(f"cannot write {target}: {blocker} is not a directory") from error
        except OSError as error:
            raise ClusterError(f"cannot write {target}: {error.strerror}") from error
    return len(files)
