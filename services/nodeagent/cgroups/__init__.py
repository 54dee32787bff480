"""cgroups: the kernel's resource limits and usage accounting for pods."""
