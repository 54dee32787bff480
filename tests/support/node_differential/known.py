"""Removes from both sides what docs/differences.md allows to differ, row by row."""

from .histories import Json
from .state import State

RUNTIME_REASONS = ("StartError", "RunContainerError", "CreateContainerError", "ErrImagePull")
"""Their messages come from the container runtime."""
NO_LOG = "unable to retrieve container logs for ID"


def is_comparable(verb: str, pod: Json, reference: State) -> bool:
    """Return whether a kubelet would still report on its pod after a step."""
    if verb in ("patch", "debug"):  # "Mount errors"
        return "event Warning FailedMount" not in reference or "podIP" in reference
    policy = pod["spec"]["restartPolicy"]
    if verb == "reboot" and policy != "Always" and reference["phase"] in ("Pending", "Running"):
        inits = (x for x in pod["spec"].get("initContainers", ()) if "restartPolicy" not in x)
        paths = (f"initContainerStatuses[{x['name']}].state.terminated.exitCode" for x in inits)
        is_initialised = any(reference.get(each) == 0 for each in paths)
        return not is_initialised and (policy, reference["phase"]) != ("Never", "Pending")
    return True


def without_known(ours: State, reference: State) -> tuple[State, State]:
    ours = {**ours}
    reference = {**reference}
    for row in (_reboot, _retries, _runtime_details, _mount_errors, _last_state, _streams):
        prefixes = tuple(row(ours, reference))
        for state in (ours, reference):
            for key in [each for each in state if each.startswith(prefixes)]:
                del state[key]
    return ours, reference


def _reboot(ours: State, reference: State) -> list[str]:
    # The kubelet removes the runs of init containers, and mounts before its caches are filled.
    removed = [key for key in reference if reference[key] == [NO_LOG]]
    if not reference.get("rebooted"):
        return removed
    counts = (key for key in ours if key.startswith("init") and key.endswith("restartCount"))
    early = {"event Warning FailedMount"} - ours.keys()
    return [*(key for key in counts if reference.get(key, 0) < ours[key]), *removed, *early]


def _retries(_ours: State, reference: State) -> list[str]:
    probed = (key for key in reference if key.startswith("event Warning Unhealthy"))
    return [*{key.replace("Unhealthy", "BackOff") for key in probed} - reference.keys()]


def _runtime_details(ours: State, _reference: State) -> list[str]:
    users = [key for key in ours if ".user." in key]  # containerd reports them from version 2 on
    reasons = (key for key in ours if key.endswith(".reason"))
    failed = (key for key in reasons if ours[key].startswith(RUNTIME_REASONS))
    return [*users, *(key.replace(".reason", ".message") for key in failed)]


def _mount_errors(ours: State, reference: State) -> list[str]:
    for key in reference:
        if key.startswith("log of") and "".join(ours[key]).endswith("ContainerCreating"):
            reference[key] = [
                x.replace("PodInitializing", "ContainerCreating") for x in reference[key]
            ]
    waiting = (key.removesuffix("reason") for key in ours if ours[key] == "ContainerCreating")
    return [each for each in waiting if f"{each}message" in ours]


def _last_state(ours: State, reference: State) -> list[str]:
    """The kubelet forgets runs of init containers, and runs and addresses of finished pods."""
    prefixes = [key for key in reference if key.startswith("init") and key.endswith(".lastState")]
    for key in (each for each in ours if each.endswith(".state.terminated.containerID")):
        container = key.partition(".")[0]
        if ours["phase"] in ("Succeeded", "Failed") and "podIP" not in reference:
            prefixes += ["podIP"]
        if f"{container}.lastState" in reference:  # it is empty
            prefixes += [f"{container}.lastState"]
        elif key not in reference and f"{container}.state.terminated.reason" in reference:
            prefixes += [f"{container}.lastState", f"{container}.state."]
            if container.startswith("containerStatuses"):  # its back-off counted as not started
                prefixes += ["conditions[Initialized]"]
    return prefixes


def _streams(ours: State, reference: State) -> list[str]:
    for key in (each for each in reference if each.startswith("output of")):
        upgraded = "Internal error occurred: unable to upgrade"
        reference[key] = [x.replace(upgraded, "unable to upgrade") for x in reference[key]]
        match ours[key], reference[key]:
            case ["exit: 127", *_], ["exit: 1", error] if "executable file not found" in error:
                return [key]
            # containerd before version 2 waits for a command to read all its input,
            case ["exit: 0", "line"], ["no answer"]:
                return [key]
            # and ends a port forwarding in which one connection fails
            case [own, "then b'hello'"], [theirs, "then b''"] if own == theirs:
                return [key]
    return []
