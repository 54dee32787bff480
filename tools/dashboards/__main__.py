"""Generates the Grafana dashboards that `pybernetes monitoring` writes; `--check` only compares."""

import argparse
import json
import sys
from pathlib import Path

import control_plane
import resources
from grafana_foundation_sdk.cog.encoder import JSONEncoder

OUTPUT = Path(__file__).resolve().parents[2] / "pybernetes/operations/monitoring/dashboards"
DASHBOARDS = (
    resources.cluster,
    resources.workloads,
    resources.nodes,
    control_plane.apiserver,
    control_plane.store,
    control_plane.scheduler,
    control_plane.proxy,
)


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if the files are stale")
    is_check = parser.parse_args().check
    generated = {
        f"{make.__name__}.json": json.dumps(make(), cls=JSONEncoder, indent=1) + "\n"
        for make in DASHBOARDS
    }
    existing = {file.name: file.read_text() for file in OUTPUT.iterdir()}
    stale = sorted(
        name for name in {*generated, *existing} if generated.get(name) != existing.get(name)
    )
    if is_check and stale:
        print(f"Stale: {', '.join(stale)}. Run `make dashboards`.", file=sys.stderr)
        return 1
    for name in stale:
        if name in generated:
            (OUTPUT / name).write_text(generated[name])
        else:
            (OUTPUT / name).unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main())
