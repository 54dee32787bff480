"""SchedulingGates: holds a pod back until all its scheduling gates are removed.

Source: kube-scheduler plugin of the same name.
"""

from pybernetes.api.core_v1 import Pod


class SchedulingGates:
    """Keeps pods with `schedulingGates` out of the queue.

    Kubernetes: `SchedulingGates.PreEnqueue`.
    """

    name = "SchedulingGates"

    def preenqueue(self, pod: Pod) -> str:
        gates = " ".join(gate.name for gate in pod.spec.scheduling_gates)
        return f"waiting for scheduling gates: [{gates}]" if gates else ""
