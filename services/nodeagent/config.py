"""Flags of pybernetes-nodeagent."""

from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from pybernetes.component.config import checking, option
from pybernetes.component.options import ComponentOptions
from pybernetes.contracts import gaps, node_size
from pybernetes.contracts.metrics_targets import parse as parse_targets
from pybernetes.contracts.waits import Waits
from pybernetes.contracts.waits import of as waits_of
from pybernetes.primitives.dataclass import dataclass

from .core.images import sources
from .core.node import registration
from .core.volumes.extra_mounts import parse as parse_mounts


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ComponentOptions):
    """The node agent (kubelet): runs the pods of one node."""

    node_name: str = option("node-1", "name of the Node")
    node_ip: str = option("10.244.1.1", "InternalIP of the node, and default gateway of its pods")
    node_networks: Path | None = option(
        None, "directory of the nodes' own network namespaces; if unset, nodes use the host's"
    )
    gateway_ip: str = option(
        "", "with --node-networks, the host's IP on the bridge, and the default gateway of pods"
    )
    external_ip: str = option("", "address of this host in a multi-host cluster")
    vxlan: str = option(
        "auto", "when pod traffic to and from this host uses VXLAN: auto (across routers) or always"
    )
    node_cpu: str = option("", "CPU capacity of the node, such as 2; if unset, the machine's")
    node_memory: str = option("", "memory capacity, such as 4Gi; if unset, the machine's")
    register_node: bool = option(True, "create the Node if it does not exist")
    node_labels: tuple[str, ...] = option((), "labels to register the Node with, as key=value")
    register_with_taints: tuple[str, ...] = option(
        (), "taints to register the Node with, as key=value:effect"
    )
    cloud_provider: str = option(
        "", "external: a cloud controller manager initializes the Node and sets its addresses"
    )
    provider_id: str = option("", "spec.providerID of the Node")
    metrics_targets: tuple[str, ...] = option(
        (), "this machine's components, to serve at /metrics/relay/JOB, as JOB/INSTANCE=URL"
    )
    node_status_max_images: int = option(
        50, "maximum number of images in the Node's status; -1 means all", minimum=-1
    )
    pod_cidr: str = option("10.244.1.0/24", "IP range of this node's pods")
    cluster_cidr: str = option("10.244.0.0/16", "IP range of all pods")
    service_cidr: str = option("10.96.0.0/16", "IP range of Services")
    dns_address: str = option("10.96.0.10", "IP address of cluster DNS")
    cluster_domain: str = option("cluster.local", "DNS domain of the cluster")
    resolv_conf: Path = option(
        Path("/etc/resolv.conf"), "resolv.conf for pods with dnsPolicy Default"
    )
    listen: str = option("127.0.0.1:10250", "address of the kubelet API (HTTPS and gRPC)")
    strict: bool = option(True, "behave as Kubernetes does; see `pybernetes up --no-strict`")
    accept_gap: tuple[str, ...] = option((), "gaps that refuse nothing; see `pybernetes up`")
    data_dir: Path = option(Path("nodeagent-data"), "directory for pod state; created if missing")
    runtime: str = option(
        "auto", "container runtime: auto (Docker if available), process, docker or cri"
    )
    skip_probe_delays: bool = option(
        False, "with --runtime fake, probes have succeeded as soon as their container runs"
    )
    cri_socket: str = option(
        "unix:///run/containerd/containerd.sock", "containerd or CRI-O endpoint for --runtime cri"
    )
    images: str = option(
        "always",
        "whether the process runtime uses images: always, never (run the host's programs), or"
        " auto (if the image is loaded or the host lacks the command)",
    )
    image_dir: Path | None = option(
        None, "image store, which nodes may share; if unset, inside --data-dir"
    )
    insecure_registries: tuple[str, ...] = option(
        (), "registries that use plain HTTP or an untrusted certificate, as host:port"
    )
    registry_mirrors: tuple[str, ...] = option(
        (), "the process runtime's mirrors to try before a registry, as docker.io=host:port[/path]"
    )
    docker_login: Path | None = option(
        None, "Docker's config.json, whose logins and credential helpers serve every pod's pulls"
    )
    own_root: bool = option(
        False, "keep hostPath and local volumes inside --data-dir, except for --extra-mounts"
    )
    extra_mounts: tuple[str, ...] = option(
        (), "host paths that hostPath and local volumes find elsewhere, as /host:/node[:ro]"
    )
    private_host_paths: bool = option(
        False, "keep hostPath volumes that do not exist on the host inside --data-dir"
    )
    bridge: str = option("pyb0", "bridge of the pod network; created if missing")
    rootless: str = option(
        "auto",
        "whether the node has no bridge on the host, and runs containers without root where it can:"
        " always, never, or auto (if --node-ip is in 127/8)",
    )
    rootless_network: Path | None = option(
        None, "run directory of a rootless cluster whose pods get their own network"
    )
    node_faults: Path | None = option(None, "directory with the faults of `pybernetes node`")
    shutdown_on_sigterm: str = option(
        "auto",
        "whether SIGTERM starts a graceful node shutdown: auto (if systemd is shutting down),"
        " always or never",
    )
    heartbeat_s: float = option(
        10.0, "seconds between renewals of the node's Lease", minimum=0.01, maximum=86_400
    )
    config: Path | None = option(
        None, "KubeletConfiguration file: eviction, reserved resources, logs, images"
    )
    pod_manifest_path: Path | None = option(
        None, "directory of static pod manifests (YAML or JSON); watched for changes"
    )
    cleanup: bool = option(False, "stop and remove this node's pods and networks, then exit")
    stop_pods: bool = option(
        False, "stop this node's pods as for a reboot, keeping their logs and emptyDirs, then exit"
    )
    keep_address: bool = option(
        False, "with --stop-pods, leave the node's IP on the bridge, for other nodes' pods"
    )
    bootstrap_kubeconfig: Path | None = option(
        None, "kubeconfig for TLS bootstrapping; used if the node has no certificate"
    )

    @property
    def is_rootless(self) -> bool:
        """Whether the node is rootless. With `auto`, a loopback node IP means that it is.

        `auto` exists for the command lines of releases that lacked the flag.
        """
        if self.rootless == "auto":
            return IPv4Address(self.node_ip).is_loopback
        return self.rootless == "always"

    @property
    def waits(self) -> Waits:
        """The durations that `--no-strict` shortens."""
        return waits_of(strict=self.strict)

    @property
    def keeps_local_images(self) -> bool:
        """Whether `imagePullPolicy: Always` uses a built or loaded image instead of pulling it."""
        return not self.strict

    @property
    def image_volumes_cover_mounts(self) -> bool:
        """Whether an image's VOLUME below a pod's mount gets a copy from the image."""
        return self.strict

    @property
    def pod_gateway(self) -> str:
        """The default gateway of the node's pods."""
        return self.gateway_ip or self.node_ip

    def __post_init__(self) -> None:
        """Validate the flags. Raises ValueError."""
        parse_targets(self.metrics_targets)  # only for its errors
        ComponentOptions.__post_init__(self)
        for flag, value in (
            ("--shutdown-on-sigterm", self.shutdown_on_sigterm),
            ("--rootless", self.rootless),
        ):
            if value not in ("auto", "always", "never"):
                raise ValueError(f'{flag}: Unsupported value: "{value}"')
        if self.skip_probe_delays and self.runtime != "fake":
            raise ValueError("--skip-probe-delays: needs --runtime fake")
        if bool(self.node_networks) != bool(self.gateway_ip):
            raise ValueError("--node-networks and --gateway-ip need each other")
        if self.node_networks and self.runtime not in ("auto", "process"):
            raise ValueError("--node-networks: needs --runtime process")
        if self.vxlan not in ("auto", "always"):
            raise ValueError(
                f'--vxlan: Unsupported value: "{self.vxlan}": supported values: "auto", "always"'
            )
        if self.cloud_provider not in ("", "external"):
            raise ValueError(
                f'--cloud-provider: Unsupported value: "{self.cloud_provider}":'
                ' supported values: "external"'
            )
        for flag, text, parse in (
            ("--node-cpu", self.node_cpu, node_size.cpu_milli),
            ("--node-memory", self.node_memory, node_size.memory_kib),
            ("--node-ip", self.node_ip, IPv4Address),
            ("--gateway-ip", self.gateway_ip, IPv4Address),
            ("--external-ip", self.external_ip, IPv4Address),
            ("--dns-address", self.dns_address, IPv4Address),
            ("--pod-cidr", self.pod_cidr, IPv4Network),
            ("--cluster-cidr", self.cluster_cidr, IPv4Network),
            ("--service-cidr", self.service_cidr, IPv4Network),
        ):
            if text:
                with checking(flag, text):
                    parse(text)
        if self.pod_manifest_path and self.pod_manifest_path.is_file():
            raise ValueError(f"--pod-manifest-path: {self.pod_manifest_path} is not a directory")
        # These flags are parsed here only for their errors.
        parse_mounts(self.extra_mounts)
        sources.mirrors(self.registry_mirrors)
        if self.images not in sources.MODES:
            supported = ", ".join(f'"{mode}"' for mode in sources.MODES)
            raise ValueError(
                f'--images: Unsupported value: "{self.images}": supported values: {supported}'
            )
        with checking("--accept-gap", ",".join(self.accept_gap)):
            gaps.require_known(self.accept_gap)
        registration.labels(self.node_labels)
        registration.taints(self.register_with_taints)
