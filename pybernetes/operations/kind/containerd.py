"""Reads the registry settings of containerdConfigPatches. Pure."""

import tomllib
from collections.abc import Iterator, Sequence
from typing import Any
from urllib.parse import urlsplit


def registries(patches: Sequence[str]) -> tuple[list[str], list[str], list[str]]:
    """Return the mirrors, the insecure registries, and other fields' paths. Raises ValueError."""
    mirrors, insecure, others = [], [], []
    for path, value in (each for text in patches for each in _leaves(tomllib.loads(text))):
        match path[2:], value:
            case ("registry", "mirrors", registry, "endpoint"), list() if registry != "*":
                for url in (urlsplit(x if "://" in x else f"//{x}") for x in map(str, value)):
                    if url.path.strip("/") not in ("", "v2"):
                        others.append(f"{'.'.join(path)} {url.geturl()}")
                        continue
                    mirrors.append(f"{registry}={url.netloc}")
                    insecure += [url.netloc] * (url.scheme == "http")
            case ("registry", "configs", host, "tls", "insecure_skip_verify"), bool():
                insecure += [host] * value
            case _:
                others.append(".".join(path))
    return mirrors, insecure, others


def _leaves(tree: Any, *path: str) -> Iterator[tuple[tuple[str, ...], Any]]:
    if isinstance(tree, dict):
        for key, value in tree.items():
            yield from _leaves(value, *path, key)
    else:
        yield path, tree
