"""The dashboards of the API server, the store, the scheduler and the proxy."""

from grafana_foundation_sdk.builders.dashboard import QueryVariable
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
    top,
    variable,
)

INSTANCE = "{{instance}}"
ERROR_THRESHOLDS = limits(0.01, 0.05)
SHORT_REQUESTS = (
    'resource!="",verb!~"WATCH|CONNECT",subresource!~"log|proxy|exec|attach|portforward"'
)
"""The selector of the API requests whose latency counts, which excludes long-running ones."""


def _job_basics(name: str) -> tuple[str, list[QueryVariable], list[Panel]]:
    """Return a job's selector, its variable, and the panels that count its instances."""
    selector = f'job="{name}",instance=~"$instance"'
    counts = [
        stat("Up", f"sum(up{{{selector}}})", steps=ONE_IS_GOOD),
        stat("Down", f"sum(1 - up{{{selector}}})", steps=NONE_IS_GOOD),
    ]
    return selector, [variable("instance", f'up{{job="{name}"}}')], counts


def _error_ratio(counter: str, selector: str) -> str:
    """Return the share of 5xx responses. It is 0, not empty, while there are none."""
    errors = rate(f'{counter}{{{selector},code=~"5.."}}')
    total = rate(f"{counter}{{{selector}}}")
    return f"({errors} or 0 * {total}) / {total}"


def apiserver() -> Dashboard:
    """Traffic, errors, latency and saturation of the API."""
    job, variables, counts = _job_basics("apiserver")
    requests = f"apiserver_request_total{{{job}}}"
    short = f"{job},{SHORT_REQUESTS}"
    latency = "apiserver_request_duration_seconds"
    slow = limits(0.5, 1)
    watches = f'apiserver_longrunning_requests{{{job},verb="WATCH"}}'
    summary = [
        *counts,
        stat("Requests", rate(requests), "reqps"),
        stat(
            "5xx responses",
            _error_ratio("apiserver_request_total", job),
            "percentunit",
            ERROR_THRESHOLDS,
        ),
        stat("Latency, p99", quantile(0.99, latency, short), "s", slow),
        stat("Watches", f"sum({watches})"),
    ]
    by_resource = rate(f'apiserver_request_total{{{job},resource!=""}}', "verb, resource")
    failures = rate(f'apiserver_request_total{{{job},code=~"[45].."}}', "code, verb, resource")
    traffic = [
        graph("By status code", {"{{code}}": rate(requests, "code")}, "reqps", stacked=True),
        graph("By resource", {"{{verb}} {{resource}}": top(by_resource)}, "reqps"),
        graph("4xx and 5xx", {"{{code}} {{verb}} {{resource}}": top(failures)}, "reqps"),
    ]
    store_latency = quantile(0.99, "etcd_request_duration_seconds", job, "operation")
    slowest = top(f"{quantile(0.99, latency, short, 'verb, resource')} > 0")
    latencies = [
        graph("All requests", percentiles(latency, short), "s", steps=slow),
        graph("By resource, p99", {"{{verb}} {{resource}}": slowest}, "s", steps=slow),
        graph("Requests to the store, p99", {"{{operation}}": store_latency}, "s"),
    ]
    flow = "apiserver_flowcontrol"
    level = "{{priority_level}}"
    seats = f"sum by (priority_level) ({flow}_current_executing_seats{{{job}}})"
    queued = f"sum by (priority_level) ({flow}_current_inqueue_requests{{{job}}})"
    dispatched = rate(f"{flow}_dispatched_requests_total{{{job}}}", "priority_level")
    fairness = [
        graph("Dispatched requests", {level: dispatched}, "reqps", stacked=True),
        graph("Seats in use", {level: seats}, stacked=True),
        graph("Queued requests", {level: queued}, stacked=True),
    ]
    resource = "{{resource}}"
    events = rate(f"apiserver_watch_events_total{{{job}}}", "resource")
    objects = [
        graph(
            "Stored objects",
            {resource: top(f"max by (resource) (apiserver_storage_objects{{{job}}})")},
        ),
        graph("Watches", {resource: top(f"sum by (resource) ({watches})")}),
        graph("Watch events", {resource: top(events)}, "ops"),
    ]
    sections = {
        "Summary": [summary],
        "Requests": [traffic],
        "Latency": [latencies],
        "API Priority and Fairness": [fairness],
        "Objects": [objects],
        "Process": [process(job)],
    }
    return build("API server", variables, sections)


def store() -> Dashboard:
    """Quorum, size and speed of the built-in store."""
    job, variables, counts = _job_basics("etcd")
    size = f"etcd_mvcc_db_total_size_in_bytes{{{job}}}"
    quota = "etcd_server_quota_backend_bytes"
    changes = f"round(max(increase(etcd_server_leader_changes_seen_total{{{job}}}[$__range])))"
    summary = [
        *counts,
        stat("Has a leader", f"max(etcd_server_has_leader{{{job}}})", "bool_yes_no", ONE_IS_GOOD),
        stat("Leader changes in the time range", changes, steps=limits(2, 5)),
        stat(
            "Quota used", f"max({size} / ({quota}{{{job}}} > 0))", "percentunit", limits(0.8, 0.95)
        ),
        stat("Keys", f"max(etcd_debugging_mvcc_keys_total{{{job}}})"),
    ]
    proposals = "etcd_server_proposals"
    applied = f"{proposals}_applied_total{{{job}}}"
    behind = f"{proposals}_committed_total{{{job}}} - {applied}"
    raft = [
        graph("Leader", {INSTANCE: f"etcd_server_is_leader{{{job}}}"}, "bool_yes_no", stacked=True),
        graph(
            "Proposals",
            {
                f"{INSTANCE} applied": rate(applied, "instance"),
                f"{INSTANCE} failed": rate(f"{proposals}_failed_total{{{job}}}", "instance"),
            },
            "ops",
        ),
        graph(
            "Backlog",
            {
                f"{INSTANCE} pending": f"{proposals}_pending{{{job}}}",
                f"{INSTANCE} not applied": behind,
            },
        ),
    ]
    fsync = quantile(0.99, "etcd_disk_wal_fsync_duration_seconds", job, "instance")
    storage = [
        graph("WAL fsync latency, p99", {INSTANCE: fsync}, "s", steps=limits(0.1, 0.5)),
        graph("Keys and history", {INSTANCE: size}, "bytes"),
        graph(
            "Log and snapshots on disk",
            {INSTANCE: f"pybernetes_store_disk_bytes{{{job}}}"},
            "bytes",
        ),
    ]
    calls = rate(f"grpc_server_started_total{{{job}}}", "grpc_method")
    watchers = {
        "all": f"sum(etcd_debugging_mvcc_watcher_total{{{job}}})",
        "reading history": f"sum(etcd_debugging_mvcc_slow_watcher_total{{{job}}})",
    }
    events = rate(f"etcd_debugging_mvcc_events_total{{{job}}}", "instance")
    clients = [
        graph("Calls", {"{{grpc_method}}": f"{calls} > 0"}, "reqps", stacked=True),
        graph("Watchers", watchers),
        graph("Watch events", {INSTANCE: events}, "ops"),
    ]
    sections = {
        "Summary": [summary],
        "Raft": [raft],
        "Storage": [storage],
        "Clients": [clients],
        "Process": [process(job)],
    }
    return build("Store", variables, sections)


def scheduler() -> Dashboard:
    """Pending pods, scheduling failures and scheduling latency."""
    job, variables, counts = _job_basics("kube-scheduler")
    attempts = "scheduler_schedule_attempts_total"
    wait_metric = "scheduler_pod_scheduling_sli_duration_seconds"
    unschedulable = f'sum(scheduler_pending_pods{{{job},queue="unschedulable"}})'
    summary = [
        *counts,
        stat("Leaders", f"sum(leader_election_master_status{{{job}}})", steps=ONE_IS_GOOD),
        stat("Pods scheduled", rate(f'{attempts}{{{job},result="scheduled"}}'), "ops"),
        stat("Unschedulable pods", unschedulable, steps=NONE_IS_USUAL),
        stat("Time to schedule, p99", quantile(0.99, wait_metric, job), "s", limits(1, 5)),
    ]
    pending = f"sum by (queue) (scheduler_pending_pods{{{job}}})"
    rejected = f"sum by (plugin) (scheduler_unschedulable_pods{{{job}}})"
    incoming = rate(f"scheduler_queue_incoming_pods_total{{{job}}}", "event")
    queues = [
        graph("Pending pods", {"{{queue}}": pending}, stacked=True),
        graph("Unschedulable pods by plugin", {"{{plugin}}": rejected}).description(
            "A pod counts for each plugin that rejects it. `pybernetes why` has the reasons."
        ),
        graph("Pods queued, by event", {"{{event}}": incoming}, "ops"),
    ]
    results = {
        "{{result}}": rate(f"{attempts}{{{job}}}", "result"),
        "preemption": rate(f"scheduler_preemption_attempts_total{{{job}}}"),
    }
    algorithm = percentiles("scheduler_scheduling_algorithm_duration_seconds", job)
    work = [
        graph("Attempts", results, "ops"),
        graph("Time from queue to binding", percentiles(wait_metric, job), "s"),
        graph("Time to filter and score", algorithm, "s"),
    ]
    sections = {
        "Summary": [summary],
        "Queues": [queues],
        "Scheduling": [work],
        "Process": [process(job)],
    }
    return build("Scheduler", variables, sections)


def proxy() -> Dashboard:
    """Service endpoint programming latency, and Ingress traffic."""
    job, variables, counts = _job_basics("kube-proxy")
    sync = "kubeproxy_sync_proxy_rules"
    delay_metric = "kubeproxy_network_programming_duration_seconds"
    counter = "pybernetes_gateway_requests_total"
    route = "{{route}}"
    requests = f"{counter}{{{job}}}"
    summary = [
        *counts,
        stat("Client and backend connections", f"sum(pybernetes_proxy_sockets{{{job}}})"),
        stat("Endpoint delay, p99", quantile(0.99, delay_metric, job), "s", limits(2, 10)),
        stat("Ingress requests", rate(requests), "reqps"),
        stat("Ingress 5xx responses", _error_ratio(counter, job), "percentunit", ERROR_THRESHOLDS),
    ]
    changes = {
        name: rate(f"{sync}_{kind}_changes_total{{{job}}}")
        for name, kind in (("Services", "service"), ("EndpointSlices", "endpoint"))
    }
    services = [
        graph("Changes", changes, "ops"),
        graph("Time to apply a routing table", percentiles(f"{sync}_duration_seconds", job), "s"),
        graph("Delay from pod change to route", percentiles(delay_metric, job), "s"),
    ]
    routed = f'{job},route!=""'
    latency = quantile(0.99, "pybernetes_gateway_request_duration_seconds", routed, "route")
    ingress = [
        graph("Requests by route", {route: top(rate(f"{counter}{{{routed}}}", "route"))}, "reqps"),
        graph(
            "Requests by status code", {"{{code}}": rate(requests, "code")}, "reqps", stacked=True
        ),
        graph("Latency by route, p99", {route: top(f"{latency} > 0")}, "s"),
    ]
    sections = {
        "Summary": [summary],
        "Services": [services],
        "Ingress and Gateway API": [ingress],
        "Process": [process(job)],
    }
    return build("Proxy", variables, sections)
