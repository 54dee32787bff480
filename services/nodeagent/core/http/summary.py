"""The CPU and memory part of the kubelet's Summary API. Pure."""

from ..node.stats import ContainerStats, NodeStats, PodStats, Summary


def cpu_and_memory(summary: Summary) -> Summary:
    """Return a summary with only CPU, memory and swap statistics."""
    node = summary.node
    return Summary(
        node=NodeStats(
            node_name=node.node_name,
            start_time=node.start_time,
            cpu=node.cpu,
            memory=node.memory,
            swap=node.swap,
        ),
        pods=tuple(
            PodStats(
                pod_ref=pod.pod_ref,
                start_time=pod.start_time,
                cpu=pod.cpu,
                memory=pod.memory,
                swap=pod.swap,
                containers=tuple(
                    ContainerStats(
                        name=each.name,
                        start_time=each.start_time,
                        cpu=each.cpu,
                        memory=each.memory,
                        swap=each.swap,
                    )
                    for each in pod.containers
                ),
            )
            for pod in summary.pods
        ),
    )
