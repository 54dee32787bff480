"""Runs lifecycle hooks: exec, httpGet and sleep. None has its own timeout.

Source: kubelet, pkg/kubelet/lifecycle/handlers.go.
"""

import asyncio
from collections.abc import Callable
from functools import partial

import msgspec

from pybernetes.api.core_v1 import Container, HTTPGetAction, LifecycleHandler, Pod
from pybernetes.logs import get_logger

from ..boundaries import contain_errors, run_with_retries
from . import http_probe
from .prober import Prober, UnknownPort, port_number

FALLBACK = "LifecycleHTTPFallback"
HOOK_RETRIES_MAX = 9
"""Retries of a hook that the node cannot run: about 30 s. Differs: the kubelet has none."""

log = get_logger("hooks")


async def run(
    prober: Prober,
    *,
    pod: Pod,
    container: Container,
    name: str,
    hook: LifecycleHandler,
    ip: str,
    warn: Callable[[str, str, str], None],
) -> bool:
    """Run a hook; return whether it succeeded. One that the node could not run is retried.

    `name` is PostStartHook or PreStopHook. `warn(container_name, reason, message)` records an
    event, which is about the pod if the container's name is empty.
    """
    errors: list[str] = []
    run_once = partial(
        perform,
        prober,
        uid=pod.metadata.uid,
        container=container,
        hook=hook,
        ip=ip,
        emit=partial(warn, ""),
    )

    def on_error(text: str) -> None:
        errors.append(text)
        warn(container.name, f"Failed{name}", f"{name} could not be run, will retry: {text}")

    async def attempt() -> bool:
        if len(errors) < HOOK_RETRIES_MAX:
            return await run_once()
        # This is the last attempt, so an error counts as the hook's failure.
        with contain_errors("hook", pod=pod.metadata.name):
            return await run_once()
        return False

    # Even a bug is retried.
    if await run_with_retries("hook", attempt, on_error, passing=(), pod=pod.metadata.name):
        return True
    warn(container.name, f"Failed{name}", f"{name} failed")
    return False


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
