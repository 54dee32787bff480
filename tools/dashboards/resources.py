"""The dashboards of a cluster's resources: the overview, workloads and nodes."""

from grafana_foundation_sdk.models.common import VisibilityMode
from grafana_foundation_sdk.models.dashboard import Dashboard
from panels import (
    NONE_IS_GOOD,
    NONE_IS_USUAL,
    ONE_IS_GOOD,
    Panel,
    build,
    graph,
    limits,
    percentiles,
    process,
    quantile,
    rate,
    stat,
    sum_by,
    table,
    top,
    variable,
)

CADVISOR = 'job="kubelet",metrics_path="/metrics/cadvisor"'
CONTAINERS = f'{CADVISOR},container!=""'
NAMESPACE = 'namespace=~"$namespace"'
POD = f'{NAMESPACE},pod=~"$pod"'
NODE = 'node=~"$node"'
READY = 'condition="Ready",status="true"'
FULL = limits(0.8, 0.95)
SHARED_HOST = "Nodes on the same machine each report the whole machine."
ALERT_SUBJECTS = (
    "job node instance pod deployment statefulset daemonset job_name resourcequota name route"
    " flow_schema"
)
"""The labels that identify an alert's subject."""
PHASE_COLORS = {
    "Running": "green",
    "Pending": "orange",
    "Succeeded": "blue",
    "Failed": "red",
    "Unknown": "purple",
}
UNFINISHED = 'max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running"}) == 1'


def _cpu(selector: str, by: str = "") -> str:
    return rate(f"container_cpu_usage_seconds_total{{{selector}}}", by)


def _memory(selector: str, by: str = "") -> str:
    return sum_by(f"container_memory_working_set_bytes{{{selector}}}", by)


def _requests_or_limits(kind: str, resource: str, selector: str, by: str = "") -> str:
    """Return the requests or limits of the pods that have not finished."""
    series = f'kube_pod_container_resource_{kind}{{resource="{resource}",{selector}}}'
    return sum_by(f"{series} and on (namespace, pod) {UNFINISHED}", by)


def _requested_share(resource: str, selector: str = 'node!=""', by: str = "") -> str:
    """Return the share of nodes' allocatable resources that their pods request."""
    allocatable = f'kube_node_status_allocatable{{resource="{resource}",{selector}}}'
    total = sum_by(allocatable, by)
    return f"{_requests_or_limits('requests', resource, selector, by)} / {total}"


def _phase_graph(selector: str) -> Panel:
    phases = f"sum by (phase) (kube_pod_status_phase{{{selector}}})"
    # An empty phase would draw its line on top of the stack.
    panel = graph("Pods by phase", {"{{phase}}": phases}, stacked=True, colors=PHASE_COLORS)
    return panel.line_width(0).fill_opacity(70).show_points(VisibilityMode.NEVER)


def cluster() -> Dashboard:
    """Cluster health and capacity."""
    names = ", ".join(f'"{label}"' for label in ALERT_SUBJECTS.split())
    with_object_label = f'label_join(ALERTS{{alertstate="firing"}}, "object", " ", {names})'
    trimmed = f'label_replace({with_object_label}, "object", "$1", "object", " *(.*?) *")'
    labels = ("alertname", "severity", "namespace", "object")
    firing = f"count by ({', '.join(labels)}) ({trimmed})"
    targets = {"Down": "sum by (job) (1 - up)", "Up": "sum by (job) (up)"}
    health = [
        stat("Ready nodes", f"sum(kube_node_status_condition{{{READY}}})"),
        stat(
            "Nodes not Ready", f"sum(1 - kube_node_status_condition{{{READY}}})", steps=NONE_IS_GOOD
        ),
        stat("Running pods", 'sum(kube_pod_status_phase{phase="Running"})'),
        stat("Pending pods", 'sum(kube_pod_status_phase{phase="Pending"})', steps=NONE_IS_USUAL),
        stat("CPU requested", _requested_share("cpu"), "percentunit", FULL).description(
            SHARED_HOST
        ),
        stat("Memory requested", _requested_share("memory"), "percentunit", FULL).description(
            SHARED_HOST
        ),
    ]
    problems = [
        [table("Firing alerts", labels, {"Alerts": firing})],
        [table("Scrape targets", ("job",), targets, steps={"Down": NONE_IS_GOOD})],
    ]
    by_namespace = "{{namespace}}"
    pods = [
        graph("CPU (cores)", {by_namespace: top(_cpu(CONTAINERS, "namespace"))}, stacked=True),
        graph(
            "Memory", {by_namespace: top(_memory(CONTAINERS, "namespace"))}, "bytes", stacked=True
        ),
        _phase_graph('job="kube-state-metrics"'),
    ]
    controller = 'job="kube-controller-manager"'
    retries = rate(f"workqueue_retries_total{{{controller}}}", "name")
    adds = rate(f"workqueue_adds_total{{{controller}}}", "name")
    controllers = [
        graph("Queue depth", {"{{name}}": top(f"sum by (name) (workqueue_depth{{{controller}}})")}),
        graph("Keys queued", {"{{name}}": top(adds)}, "ops"),
        graph("Retries", {"{{name}}": top(retries)}, "ops"),
    ]
    sections = {
        "Health": [health, *problems],
        "Pods": [pods],
        "Controllers": [controllers],
        "Components": [process('job!=""', "job")],
    }
    return build("Cluster", [], sections)


def _replicas_table(title: str, desired: str, ready: str) -> Panel:
    """Return a table of missing replicas. `desired` and `ready` are suffixes of metric names."""
    kind = title.lower().removesuffix("s")
    desired_query, ready_query = (
        f"max by (namespace, {kind}) (kube_{kind}_{name}{{{NAMESPACE}}})"
        for name in (desired, ready)
    )
    columns = {
        "Missing": f"clamp_min({desired_query} - {ready_query}, 0)",
        "Desired": desired_query,
    }
    return table(title, ("namespace", kind), columns, steps={"Missing": NONE_IS_GOOD})


def _workload_health() -> list[list[Panel]]:
    restarts = f"kube_pod_container_status_restarts_total{{{POD}}}"
    restarted = f"round(sum by (namespace, pod) (increase({restarts}[$__range])))"
    waiting = f"kube_pod_container_status_waiting_reason{{{POD}}}"
    summary = [
        stat("Ready pods", f'sum(kube_pod_status_ready{{condition="true",{POD}}})'),
        *(
            stat(
                f"{phase} pods",
                f'sum(kube_pod_status_phase{{phase="{phase}",{POD}}})',
                steps=NONE_IS_USUAL,
            )
            for phase in ("Pending", "Failed")
        ),
        stat("Restarts in the time range", f"sum({restarted})", steps=NONE_IS_USUAL),
    ]
    replicas = [
        _replicas_table("Deployments", "spec_replicas", "status_replicas_available"),
        _replicas_table("StatefulSets", "replicas", "status_replicas_ready"),
        _replicas_table("DaemonSets", "status_desired_number_scheduled", "status_number_available"),
    ]
    failed = f'max by (namespace, job_name) (kube_job_failed{{condition="true",{NAMESPACE}}}) == 1'
    reasons = {"Containers": f"sum by (namespace, pod, reason) ({waiting})"}
    jobs = table("Failed Jobs", ("namespace", "job_name"), {"Failed": failed})
    return [
        summary,
        replicas[:2],
        [*replicas[2:], jobs],
        [table("Waiting containers", ("namespace", "pod", "reason"), reasons)],
        [
            table(
                "Restarts in the time range", ("namespace", "pod"), {"Restarts": f"{restarted} > 0"}
            )
        ],
    ]


def workloads() -> Dashboard:
    """Workload health and pod resource usage."""
    containers = f"{CONTAINERS},{POD}"
    by = "namespace, pod"
    legend = "{{namespace}}/{{pod}}"
    cpu = {"used": _cpu(containers)}
    memory = {"used": _memory(containers)}
    for kind in ("requests", "limits"):
        cpu[kind] = _requests_or_limits(kind, "cpu", POD)
        memory[kind] = _requests_or_limits(kind, "memory", POD)
    totals = [graph("CPU (cores)", cpu), graph("Memory", memory, "bytes"), _phase_graph(POD)]
    throttled = rate(f"container_cpu_cfs_throttled_periods_total{{{containers}}}", by)
    periods = rate(f"container_cpu_cfs_periods_total{{{containers}}}", by)
    by_container = f"{by}, container"
    memory_limit = _requests_or_limits("limits", "memory", POD, by_container)
    of_limit = f"{_memory(containers, by_container)} / {memory_limit}"
    usage = [
        graph("CPU (cores)", {legend: top(_cpu(containers, by))}),
        graph("Memory", {legend: top(_memory(containers, by))}, "bytes"),
    ]
    near_limits = [
        graph(
            "CPU periods throttled", {legend: top(f"{throttled} / ({periods} > 0)")}, "percentunit"
        ),
        graph(
            "Memory of limit", {legend + " {{container}}": top(of_limit)}, "percentunit", steps=FULL
        ),
    ]
    network = [
        graph(title, {legend: top(rate(f"{name}{{{CADVISOR},{POD}}}", by))}, "Bps").description(
            "Only pods with their own network namespace."
        )
        for title, name in (
            ("Network received", "container_network_receive_bytes_total"),
            ("Network sent", "container_network_transmit_bytes_total"),
        )
    ]
    variables = [
        variable("namespace", "kube_namespace_status_phase"),
        variable("pod", f"kube_pod_info{{{NAMESPACE}}}"),
    ]
    sections = {
        "Health": _workload_health(),
        "Total usage": [totals],
        "Usage by pod": [usage, near_limits, network],
    }
    return build("Workloads", variables, sections)


def nodes() -> Dashboard:
    """Node health, node usage and kubelet latency."""
    condition = "kube_node_status_condition"
    pressure = f'{condition}{{condition=~".+Pressure",status="true",{NODE}}}'
    summary = [
        stat("Nodes", f"count(kube_node_info{{{NODE}}})"),
        stat("Not Ready", f"sum(1 - {condition}{{{READY},{NODE}}})", steps=NONE_IS_GOOD),
        stat("Under pressure", f"sum(max by (node) ({pressure}))", steps=NONE_IS_GOOD),
        stat("Cordoned", f"sum(kube_node_spec_unschedulable{{{NODE}}})", steps=NONE_IS_USUAL),
    ]
    placed = f'{NODE},node!=""'
    shares = {"CPU requested": "cpu", "Memory requested": "memory"}
    columns = {
        "Pods": f"count by (node) (kube_pod_info{{{placed}}} and on (namespace, pod) {UNFINISHED})",
        "Ready": f"max by (node) ({condition}{{{READY},{NODE}}})",
        **{title: _requested_share(resource, placed, "node") for title, resource in shares.items()},
    }
    units = {"Ready": "bool_yes_no", **dict.fromkeys(shares, "percentunit")}
    steps = {"Ready": ONE_IS_GOOD, **dict.fromkeys(shares, FULL)}
    listing = [table("Nodes", ("node",), columns, units=units, steps=steps)]
    machine = f'{CADVISOR},id="/",{NODE}'
    legend = "{{node}}"
    cores = f"max by (node) (machine_cpu_cores{{{NODE}}})"
    memory = f"max by (node) (machine_memory_bytes{{{NODE}}})"
    machines = [
        graph(title, {legend: top(used)}, "percentunit", steps=FULL).description(SHARED_HOST)
        for title, used in (
            ("CPU of the machine", f"{_cpu(machine, 'node')} / {cores}"),
            ("Memory of the machine", f"{_memory(machine, 'node')} / {memory}"),
        )
    ]
    pods = [
        graph("CPU of pods (cores)", {legend: top(_cpu(f"{CONTAINERS},{NODE}", "node"))}),
        graph("Memory of pods", {legend: top(_memory(f"{CONTAINERS},{NODE}", "node"))}, "bytes"),
    ]
    kubelet = f'job="kubelet",metrics_path="/metrics",{NODE}'
    by_type = "{{operation_type}}"
    operations = rate(f"kubelet_runtime_operations_total{{{kubelet}}}", "operation_type")
    latency = quantile(
        0.99, "kubelet_runtime_operations_duration_seconds", kubelet, "operation_type"
    )
    agents = [
        graph("Pod start time", percentiles("kubelet_pod_start_duration_seconds", kubelet), "s"),
        graph("Runtime operations", {by_type: operations}, "ops"),
        graph("Runtime operation latency, p99", {by_type: latency}, "s"),
    ]
    sections = {
        "Health": [summary, listing],
        "Usage (not of simulated nodes)": [machines, pods],
        "Node agents": [agents, process(kubelet, "node")],
    }
    return build("Nodes", [variable("node", "kube_node_info")], sections)
