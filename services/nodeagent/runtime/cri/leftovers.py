"""Ends the sandboxes of a cluster whose node agents have lost their files."""

import grpc

from pybernetes.rpc.cri import v1_pb2 as pb

from ...config import Config
from . import network as cni_plugin
from .client import CALL_TIMEOUT_S, CriClient, RpcError
from .messages import CLUSTER, POD
from .sandboxes import remove_with_retries


async def remove(bridge: str, address: str, *, keeps_containers: bool) -> None:
    """Stop or remove the sandboxes of the cluster with this bridge, with their containers.

    Raises ConnectionError if the runtime does not respond, and OSError.
    """
    client = CriClient(Config(cri_socket=address))
    selector = pb.PodSandboxFilter(label_selector={CLUSTER: bridge})
    try:
        await client.version()
        request = pb.ListPodSandboxRequest(filter=selector)
        response = await client.stub.ListPodSandbox(request, timeout=CALL_TIMEOUT_S)
        for sandbox in response.items:
            await _stop(client, sandbox)
            if not keeps_containers:
                await remove_with_retries(client, sandbox.id)
    except RpcError as error:
        raise OSError(f"{client.runtime}: {error.details()}") from error
    finally:
        await client.channel.close(None)


async def _stop(client: CriClient, sandbox: pb.PodSandbox) -> None:
    request = pb.StopPodSandboxRequest(pod_sandbox_id=sandbox.id)
    try:
        await client.stub.StopPodSandbox(request, timeout=CALL_TIMEOUT_S)
    except RpcError as error:
        if error.code() is not grpc.StatusCode.NOT_FOUND:
            raise
    cni_plugin.forget(sandbox.labels[POD])
