"""Follows the device health that a DRA driver reports.

Source: kubelet, pkg/kubelet/cm/dra/healthinfo.go.
"""

import asyncio
from collections.abc import Callable
from typing import Final

import grpc

from pybernetes.logs import get_logger
from pybernetes.rpc.dra import health_pb2 as pb
from pybernetes.rpc.dra import health_pb2_grpc as pb_grpc

from ..boundaries import closed_as_unavailable
from ..core.devices.health import UNKNOWN, DeviceKey, Health
from .drivers import Driver

VALID_S: Final = 30
"""How long a report is valid, unless the driver sets a timeout."""
RETRY_S: Final = 5.0
MESSAGE_BYTES_MAX: Final = 1024
NAMES: Final = {pb.HEALTHY: "Healthy", pb.UNHEALTHY: "Unhealthy"}

log = get_logger("devices")


async def follow(driver: Driver, report: Callable[[DeviceKey, Health], None]) -> None:
    """Call `report` with each device's health, and with UNKNOWN when that health expires.

    This runs until cancelled, but returns if the driver has no health service.
    """
    stub = pb_grpc.DRAResourceHealthStub(driver.channel)
    loop = asyncio.get_running_loop()
    expiries: dict[DeviceKey, asyncio.TimerHandle] = {}
    while True:
        try:
            with closed_as_unavailable():
                async for response in stub.NodeWatchResources(pb.NodeWatchResourcesRequest()):
                    for entry in response.devices:
                        key = (driver.name, entry.device.pool_name, entry.device.device_name)
                        if key in expiries:
                            expiries[key].cancel()
                        valid_s = max(entry.health_check_timeout_seconds, 0) or VALID_S
                        expiries[key] = loop.call_later(valid_s, report, key, UNKNOWN)
                        health = NAMES.get(entry.health, "Unknown")
                        report(key, (health, _truncate(entry.message)))
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return
            log.debug("DRA health stream ended", driver=driver.name, why=error.details())
        finally:
            # Without the stream, the health of every device is unknown.
            while expiries:
                key, expiry = expiries.popitem()
                expiry.cancel()
                report(key, UNKNOWN)
        await asyncio.sleep(RETRY_S)


def _truncate(message: str) -> str:
    data = message.encode()
    if len(data) <= MESSAGE_BYTES_MAX:
        return message
    return data[: MESSAGE_BYTES_MAX - len("...")].decode(errors="ignore") + "..."
