"""The paths of /proc and /sys that an unprivileged container must not use.

Source: Kubernetes, pkg/securitycontext/util.go (defaultMaskedPaths, defaultReadonlyPaths).
"""

MASKED_PATHS = (
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
)
"""These reveal something about the host or other containers."""
READ_ONLY_PATHS = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
"""A write to these would change the host."""
