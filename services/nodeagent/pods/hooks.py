"""Runs lifecycle hooks: exec, httpGet and sleep. None has its own timeout.

Source: kubelet, pkg/kubelet/lifecycle/handlers.go.
"""

import asyncio
from collections.abc import Callable

import msgspec

from pybernetes.api.core_v1 import Container, HTTPGetAction, LifecycleHandler
from pybernetes.logs import get_logger

from . import http_probe
from .prober import Prober, UnknownPort, port_number

FALLBACK = "LifecycleHTTPFallback"

log = get_logger("hooks")


async def perform(
    prober: Prober,
    uid: str,
    container: Container,
    hook: LifecycleHandler,
    ip: str,
    emit: Callable[[str, str], None],
) -> bool:
    """Run a hook to completion; return whether it succeeded.

    `uid` and `ip` are the pod's. `prober` runs commands and HTTP requests, as it does for probes.
    `emit(reason, message)` records an event.

    Kubernetes: the handler runner's `Run`.
    """
    failure = ""
    if hook.sleep is not None:
        await asyncio.sleep(hook.sleep.seconds)
    elif hook.exec is not None:
        success, output = await prober.run(uid, container.name, hook.exec.command)
        failure = "" if success else output or "command failed"
    elif hook.http_get is not None:
        failure = await _http_get(prober, container, hook.http_get, ip, emit)
    else:
        failure = "invalid handler"
    if failure:  # only logged, since the output may contain secrets
        log.info("hook failed", pod_uid=uid, container=container.name, why=failure)
    return not failure


async def _http_get(
    prober: Prober,
    container: Container,
    action: HTTPGetAction,
    ip: str,
    emit: Callable[[str, str], None],
) -> str:
    """Send an httpGet hook; return an error message, or "" for a response of any status.

    Kubernetes: `runHTTPHandler`.
    """
    user_agent = f"kube-lifecycle/{prober.release.name}"
    try:
        port = port_number(container, action.port)
        await prober.get(action, ip, port, user_agent)
    except http_probe.NotSecure as error:  # the server answered HTTPS with plain HTTP
        http_action = msgspec.structs.replace(action, scheme="HTTP")
        try:
            await prober.get(http_action, ip, port, user_agent)
        except http_probe.ProbeError:
            return str(error)
        prefix = f"request to HTTPS lifecycle hook {action.host or ip}:{port} got HTTP response"
        emit(FALLBACK, f"{prefix}, retry with HTTP succeeded")
    except (http_probe.ProbeError, UnknownPort) as error:
        return str(error)
    return ""
