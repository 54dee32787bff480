"""The controller's read-only gRPC API: each controller's queue and last error."""

from typing import Any

from pybernetes.client.leader import Elected
from pybernetes.client.list_rights import require_list
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.server import Context, RpcServer
from pybernetes.machinery import timestamps
from pybernetes.rpc.controllers import v1_pb2 as pb
from pybernetes.rpc.controllers import v1_pb2_grpc as pb_grpc

from .shell import Controller, controllers_of


def serve_controllers(client: ObjectsClient, elected: Elected | None, rpc: RpcServer) -> None:
    """Add the API to a server that has not started; `elected` is None without leader election."""
    pb_grpc.add_ControllersServicer_to_server(_Servicer(client, elected), rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Controllers"].full_name)


class _Servicer(pb_grpc.ControllersServicer):
    def __init__(self, client: ObjectsClient, elected: Elected | None) -> None:
        self._client = client
        self._elected = elected

    async def List(
        self, request: pb.ListControllersRequest, context: Context
    ) -> pb.ListControllersReply:
        """List the controllers for a caller who may list everything."""
        # "*.*" stands for all resources of all API groups.
        await require_list(self._client, context, "*.*")
        return pb.ListControllersReply(
            is_leader=self._elected is None or self._elected.is_leader,
            controllers=map(_to_message, controllers_of(self._client.progress)),
        )


def _to_message(controller: Controller[Any, Any]) -> pb.Controller:
    queue = controller.queue
    message = pb.Controller(
        name=controller.name,
        queue_depth=len(queue),
        in_progress=len(queue.working_since_s()),
        failing=queue.failing,
    )
    if (error := controller.last_error) is not None:
        time = timestamps.format(error.time)
        message.last_error.CopyFrom(pb.SyncError(key=error.key, message=error.message, time=time))
    return message
