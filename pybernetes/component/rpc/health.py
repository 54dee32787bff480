"""The standard gRPC health service."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.linux import activation

Context = grpc.aio.ServicerContext[Any, Any]


class Health(health_pb2_grpc.HealthServicer):
    """Reports the serving status of each service. The service name "" means the whole process."""

    def __init__(self) -> None:
        self._status: dict[str, int] = {"": health_pb2.HealthCheckResponse.NOT_SERVING}
        self._changed = asyncio.Event()
        self.draining = asyncio.Event()
        """Set once the process has begun to shut down."""
        self.stale_reason = ""
        """Why the process's watches are stale; "" if they are not."""

    @property
    def is_serving(self) -> bool:
        """Whether the process serves requests, even if with stale watches."""
        return self._status[""] == health_pb2.HealthCheckResponse.SERVING

    def end(self) -> None:
        """Mark every service NOT_SERVING. This ends the streams of health watches and batches."""
        self.draining.set()
        self.set(serving=False, services=tuple(self._status))

    def set(self, *, serving: bool, services: tuple[str, ...] = ("",)) -> None:
        """Set the status of `services` and notify watchers."""
        status = (
            health_pb2.HealthCheckResponse.SERVING
            if serving
            else health_pb2.HealthCheckResponse.NOT_SERVING
        )
        for service in services:
            self._status[service] = status
        if "" in services:
            # Tell the supervisor that started this process.
            activation.notify(activation.SERVING if serving else activation.NOT_SERVING)
        self._wake_watchers()

    def set_stale(self, reason: str) -> None:
        """Report the whole process as NOT_SERVING to clients, until the reason is "" again.

        To the supervisor, the process still serves.
        """
        self.stale_reason = reason
        self._wake_watchers()

    def _reported_status(self, service: str) -> int:
        if service == "" and self.stale_reason:
            return health_pb2.HealthCheckResponse.NOT_SERVING
        return self._status.get(service, health_pb2.HealthCheckResponse.SERVICE_UNKNOWN)

    def _wake_watchers(self) -> None:
        """Wake the current watchers, and create a fresh event for the next change."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def Check(
        self, request: health_pb2.HealthCheckRequest, context: Context
    ) -> health_pb2.HealthCheckResponse:
        """Return the current status; NOT_FOUND for an unknown service."""
        if request.service not in self._status:
            await context.abort(grpc.StatusCode.NOT_FOUND, f"unknown service {request.service!r}")
        return health_pb2.HealthCheckResponse(status=self._reported_status(request.service))

    async def Watch(
        self, request: health_pb2.HealthCheckRequest, context: Context
    ) -> AsyncIterator[health_pb2.HealthCheckResponse]:
        """Stream the status now and at every change."""
        last = None
        while True:
            changed = self._changed  # taken before the yield, so that no change is missed
            status = self._reported_status(request.service)
            if status != last:
                last = status
                yield health_pb2.HealthCheckResponse(status=status)
            if self.draining.is_set():
                return
            await changed.wait()
