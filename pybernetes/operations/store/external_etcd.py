"""Checks the flags for an external etcd, and copies its certificates into the data directory."""

import sys
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

from pybernetes.cluster import forks, hints
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists

FLAGS = {"ca.crt": "--etcd-cafile", "client.crt": "--etcd-certfile", "client.key": "--etcd-keyfile"}
"""The flags, by the file name of the copy in the data directory."""
HELP = {
    "ca.crt": "CA certificate that verifies etcd",
    "client.crt": "client certificate for etcd",
    "client.key": "private key for --etcd-certfile",
}


def check(
    spec: ClusterSpec, saved: ClusterSpec | None, files: Mapping[str, Path]
) -> dict[str, bytes]:
    """Check the flags, and probe etcd if they have changed; return the content of `files`.

    `saved` is the cluster's previous spec; None for a new cluster. `files` has the paths that the
    user passed, such as {"ca.crt": the value of --etcd-cafile}. For an omitted flag, the copy from
    an earlier start is used. Raises ClusterError, OSError.
    """
    is_tls = bool(spec.etcd_servers) and _is_tls(spec.etcd_servers)
    if files and not is_tls:
        raise ClusterError(f"{FLAGS[next(iter(files))]} needs --etcd-servers with https URLs")
    if not spec.etcd_servers:
        return {}
    if spec.stores:
        raise ClusterError("--stores cannot be used with --etcd-servers")
    paths = {name: files.get(name, spec.etcd_pki / name) for name in FLAGS if is_tls}
    if missing := [FLAGS[name] for name in paths if name not in files and not exists(paths[name])]:
        raise ClusterError(f"--etcd-servers with https URLs needs {', '.join(missing)}")
    content = {name: path.read_bytes() for name, path in files.items()}
    is_changed = saved is None or bool(files) or saved.etcd_servers != spec.etcd_servers
    if is_changed:
        probe_pid = forks.fork(lambda: _probe(spec, saved, paths))
        if forks.wait(probe_pid) != 0:
            raise ClusterError("--etcd-servers cannot be used; nothing was changed")
    return content


def install(spec: ClusterSpec, content: Mapping[str, bytes]) -> None:
    """Write the files that `check` returned. The API server reloads them. Raises OSError."""
    for name, pem in content.items():
        spec.etcd_pki.mkdir(exist_ok=True, mode=0o700)
        replace_file(spec.etcd_pki / name, pem)


def _is_tls(servers: str) -> bool:
    """Return whether the URLs of --etcd-servers are https. Raises ClusterError if invalid."""
    schemes = set()
    for text in servers.split(","):
        try:
            url = urlsplit(text)
            if url.scheme not in ("http", "https") or not url.port or url.path or url.username:
                raise ValueError("must be https://HOST:PORT or http://HOST:PORT")
        except ValueError as error:
            raise ClusterError(f"--etcd-servers: Invalid value: {text!r}: {error}") from error
        schemes.add(url.scheme)
    if len(schemes) > 1:
        raise ClusterError("--etcd-servers: cannot mix http and https")
    return schemes == {"https"}


def _probe(spec: ClusterSpec, saved: ClusterSpec | None, paths: Mapping[str, Path]) -> int:
    """Check that etcd is writable and has suitable content; return an exit code.

    This runs in a forked child, so that the cluster's supervisor process does not inherit gRPC.
    """
    import asyncio

    from pybernetes.component.trust import TlsFiles

    from . import etcd, stores

    async def count_keys() -> int:
        tls = TlsFiles(*paths.values()) if paths else None
        async with etcd.connect(etcd.Servers(stores.servers(spec).addresses, tls)) as store:
            await store.require_writable()
            return await store.count(etcd.REGISTRY)

    try:
        problem = _content_problem(spec, saved, has_keys=asyncio.run(count_keys()) > 0)
    except ClusterError as error:
        problem = str(error)
    except OSError as error:
        problem = f"check {', '.join(FLAGS.values())}: {error}"
    if problem:
        problem = hints.for_cluster(problem, spec.data_dir)
        print(f"pybernetes: etcd at {spec.etcd_servers}: {problem}", file=sys.stderr)
    return 1 if problem else 0


def _content_problem(spec: ClusterSpec, saved: ClusterSpec | None, *, has_keys: bool) -> str:
    """Return why etcd's content does not suit this cluster, or "" if it does."""
    if saved is None and has_keys:
        return "it holds another cluster; to add a machine to that, use `pybernetes join`"
    if saved is not None and saved.etcd_servers != spec.etcd_servers and not has_keys:
        return (
            "it is empty, and the cluster's data would stay behind; move that with `pybernetes"
            " backup` and `pybernetes restore --etcd-servers` (docs/backup.md)"
        )
    return ""
