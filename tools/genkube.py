"""Generate descriptor sets, typed views and gRPC services from protos/kube.

Also generates the descriptors of protos/openapi, because the schema package ships both.

- `tools/genkube.py` rewrites pybernetes/schema/protos/*.fds, pybernetes/api/*.py and
  protos/kube/*/*_services.proto.
- `tools/genkube.py --check` changes nothing, lists stale paths and exits 1 if there are any.
"""

import argparse
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import genkube_api
import genkube_services
from genkube_services import SUFFIX
from google.protobuf import descriptor_pb2
from grpc_tools import protoc

ROOT = Path(__file__).resolve().parent.parent
DESCRIPTORS = Path("pybernetes/schema/protos/kube.fds")
OPENAPI_DESCRIPTORS = Path("pybernetes/schema/protos/openapi.fds")
SERVICE_DESCRIPTORS = Path("pybernetes/schema/protos/services.fds")
REQUESTS = "kube/rpc/v1.proto"


def main(arguments: list[str]) -> int:
    """Run the command line; return the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--check", action="store_true", help="change nothing; fail when stale")
    options = parser.parse_args(arguments)
    outputs = dict(generate(ROOT / "protos"))
    stale = [path for path, content in outputs.items() if read(ROOT / path) != content]
    generated = {ROOT / path for path in outputs}
    existing = [*ROOT.glob("pybernetes/api/*.py"), *ROOT.glob(f"protos/kube/*/*{SUFFIX}")]
    obsolete = [path for path in existing if path not in generated]
    if options.check:
        for path in [*stale, *(path.relative_to(ROOT) for path in obsolete)]:
            print(f"stale: {path}")
        return 1 if stale or obsolete else 0
    for path in stale:
        target = ROOT / path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(outputs[path])
        print(f"wrote {path}")
    for path in obsolete:
        path.unlink()
        print(f"removed {path.relative_to(ROOT)}")
    return 0


def generate(protos: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield each generated file as (path relative to the root, content)."""
    descriptors = compile_descriptors(protos)
    yield DESCRIPTORS, descriptors
    yield OPENAPI_DESCRIPTORS, compile_descriptors(protos, "openapi")
    for name, text in genkube_api.modules(descriptors).items():
        yield Path("pybernetes/api") / name, text.encode()
    services = genkube_services.files(descriptors)
    for name, text in services.items():
        yield Path("protos") / name, text.encode()
    yield SERVICE_DESCRIPTORS, compile_services(protos, services)


def compile_services(protos: Path, services: dict[str, str]) -> bytes:
    """Compile the typed services without their imports, which the main descriptor set has."""
    with tempfile.TemporaryDirectory() as scratch:
        for name, text in services.items():
            (Path(scratch) / name).parent.mkdir(parents=True, exist_ok=True)
            (Path(scratch) / name).write_text(text)
        descriptors = run_protoc(f"-I{scratch}", f"-I{protos}", REQUESTS, *services)
    return descriptors.SerializeToString(deterministic=True)


def run_protoc(*arguments: str) -> descriptor_pb2.FileDescriptorSet:
    """Run protoc and return its descriptor set."""
    with tempfile.TemporaryDirectory() as scratch:
        out = Path(scratch) / "found.fds"
        include = Path(protoc.__file__).parent / "_proto"
        if protoc.main(["protoc", *arguments, f"-I{include}", f"--descriptor_set_out={out}"]) != 0:
            raise SystemExit("protoc failed")
        return descriptor_pb2.FileDescriptorSet.FromString(out.read_bytes())


def compile_descriptors(protos: Path, tree: str = "kube") -> bytes:
    """Compile a proto tree to a descriptor set, keeping only the comments of kube packages."""
    names = sorted(str(path.relative_to(protos)) for path in (protos / tree).rglob("*.proto"))
    files = [name for name in names if name != REQUESTS and not name.endswith(SUFFIX)]
    descriptors = run_protoc(f"-I{protos}", "--include_imports", "--include_source_info", *files)
    for file in descriptors.file:
        commented = [
            location for location in file.source_code_info.location if location.leading_comments
        ]
        locations = [
            descriptor_pb2.SourceCodeInfo.Location(
                path=location.path, leading_comments=location.leading_comments
            )
            for location in commented
            if file.package.startswith("kube.") and location.path
        ]
        del file.source_code_info.location[:]
        file.source_code_info.location.extend(locations)
    return descriptors.SerializeToString(deterministic=True)


def read(path: Path) -> bytes | None:
    """Return the content of a file, or None if it does not exist."""
    return path.read_bytes() if path.exists() else None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
