"""Builders of kuttl test cases."""

from pathlib import Path


def kuttl(kind: str, fields: str) -> str:
    return f"---\n{{apiVersion: kuttl.dev/v1beta1, kind: {kind}, {fields}}}\n"


def config_map(metadata: str = "name: a", fields: str = "") -> str:
    return f"---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{{metadata}}}, {fields}}}\n"


def write(root: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root
