"""The parts of a KubeSchedulerConfiguration."""
