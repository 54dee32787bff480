"""Service link environment variables, such as `DB_SERVICE_HOST`. Pure.

Source: kubelet, pkg/kubelet/envvars.
"""

from collections.abc import Iterable

from pybernetes.api.core_v1 import Service


def service_variables(services: Iterable[Service], namespace: str) -> dict[str, str]:
    """Return the variables for the namespace's Services and the `kubernetes` Service."""
    variables: dict[str, str] = {}
    for service in services:
        meta, ip = service.metadata, service.spec.cluster_ip
        master = meta.namespace == "default" and meta.name == "kubernetes"
        if ip in ("", "None") or not (meta.namespace == namespace or master):
            continue
        prefix = meta.name.upper().replace("-", "_")
        ports = service.spec.ports
        if not ports:
            continue
        variables[f"{prefix}_SERVICE_HOST"] = ip
        variables[f"{prefix}_SERVICE_PORT"] = str(ports[0].port)
        first = ports[0].protocol.lower() or "tcp"
        variables[f"{prefix}_PORT"] = f"{first}://{ip}:{ports[0].port}"
        for port in ports:
            protocol = port.protocol or "TCP"
            if port.name:
                port_name = port.name.upper().replace("-", "_")
                variables[f"{prefix}_SERVICE_PORT_{port_name}"] = str(port.port)
            base = f"{prefix}_PORT_{port.port}_{protocol}"
            variables[base] = f"{protocol.lower()}://{ip}:{port.port}"
            variables[f"{base}_PROTO"] = protocol.lower()
            variables[f"{base}_PORT"] = str(port.port)
            variables[f"{base}_ADDR"] = ip
    return variables
