"""Saves the log of every container, for `kind export logs`. It works with every runtime.

Users publish these logs from CI, so each is saved without the values of its namespace's Secrets.
"""

import asyncio
from collections import defaultdict
from pathlib import Path

import aiohttp

from pybernetes.cluster.plan import grpc_access
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.tls import TlsFiles, client_ssl_context
from pybernetes.machinery.redaction import Redactor
from pybernetes.machinery.resource import Json

READ_TIMEOUT_S = 30.0


def export(spec: ClusterSpec, directory: Path) -> list[str]:
    """Write NODE/pods/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log; return the errors."""
    try:
        return asyncio.run(_export(spec, directory))
    except aiohttp.ClientError as error:
        return [str(error)]


async def _export(spec: ClusterSpec, directory: Path) -> list[str]:
    # The API server's address and the administrator's credentials, which work for HTTPS too.
    access = grpc_access(spec)
    problems = []
    tls = client_ssl_context(TlsFiles(*(Path(access[name]) for name in ("ca", "cert", "key"))))
    async with aiohttp.ClientSession(
        f"https://{access['address']}",
        connector=aiohttp.TCPConnector(ssl=tls),
        timeout=aiohttp.ClientTimeout(sock_connect=READ_TIMEOUT_S, sock_read=READ_TIMEOUT_S),
        raise_for_status=True,
    ) as session:
        async with session.get("/api/v1/pods") as response:
            pods = (await response.json())["items"]
        async with session.get("/api/v1/secrets") as response:
            secrets = (await response.json())["items"]
        redactors: defaultdict[str, Redactor] = defaultdict(Redactor)
        for secret in secrets:
            redactors[secret["metadata"]["namespace"]].add(secret)
        for pod in pods:
            redactor = redactors[pod["metadata"]["namespace"]]
            problems += await _export_pod(session, pod, directory, redactor)
    return problems


async def _export_pod(
    session: aiohttp.ClientSession, pod: Json, directory: Path, redactor: Redactor
) -> list[str]:
    """Save the logs of a pod's containers, and return the errors."""
    problems = []
    meta = pod["metadata"]
    status = pod["status"]
    name = "{namespace}_{name}_{uid}".format_map(meta)
    url = "/api/v1/namespaces/{namespace}/pods/{name}/log".format_map(meta)
    init_containers = status.get("initContainerStatuses", [])
    for container in init_containers + status.get("containerStatuses", []):
        if not container.get("containerID"):  # it has not started
            continue
        log_dir = directory / pod["spec"]["nodeName"] / "pods" / name / container["name"]
        file = log_dir / f"{container.get('restartCount', 0)}.log"
        try:
            async with session.get(url, params={"container": container["name"]}) as response:
                await asyncio.to_thread(_write, file, await response.read(), redactor)
        except aiohttp.ClientError as error:
            problems.append(f"{name}: {error}")
    return problems


def _write(file: Path, content: bytes, redactor: Redactor) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    text = redactor.redact(content.decode(errors="surrogateescape"))
    file.write_bytes(text.encode(errors="surrogateescape"))
