"""A lab machine that runs Kubernetes itself: etcd, the control plane, a kubelet and containerd.

Needs the requirement `kubelet`. All programs are those beside the kubelet. They run without leader
election and without limits on their request rates, and their certificates exist before the start.
kube-proxy has kind's settings. `kind_network.py` adds the rest of kind's network.
"""

import json
import os
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from pybernetes.cluster.pki import issuer
from pybernetes.component.tls import TlsFiles
from pybernetes.linux import mounting
from pybernetes.services.nodeagent.runtime.docker import pause
from tests.support import image_layers
from tests.support.requirements import CNI_PLUGINS, kube_program
from tests.support.waiting import until

from .api import API_PORT, local_request
from .machine import Machine

NODE = "node-1"
CLUSTER_CIDR = "10.244.0.0/16"
POD_CIDR = "10.244.1.0/24"
SERVICE_CIDR = "10.96.0.0/16"
DNS = "10.96.0.10"
API_NAMES = (
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
)
CNI_CONFIG = "cni/pods.conflist"
PAUSE = "localhost/pause:1"
SOCKET = "/run/containerd/containerd.sock"
CONTAINERD = """
version = 2
root = "{directory}/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
# the defaults from containerd 2 on
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{plugins}"
conf_dir = "{directory}/cni"
"""
HOST_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""A kubelet sets these for the whole host, unless they seem to have these values already."""
UNLIMITED = 100_000


def programs() -> Path:
    """Return the directory of Kubernetes' programs."""
    return Path(kube_program("kubelet") or "kubelet").parent


class KubernetesMachine(Machine):
    """Created by `Lab.add_with_kubernetes`. Its data directory has the layout of ours.

    `install` and `up` make it a whole cluster. It can also be only a control plane, or only a node.
    """

    node = NODE
    pod_cidr = POD_CIDR

    def install(self, **kubelet: object) -> None:
        """Write the certificates and the settings; `kubelet` adds to its KubeletConfiguration."""
        admin = self.install_control_plane()
        self.install_node(admin, "127.0.0.1", **kubelet)

    def install_control_plane(self) -> TlsFiles:
        """Write the certificates; return the administrator's, which all programs use."""
        pki = self.data_dir / "pki"
        hosts = ["127.0.0.1", self.address, "10.96.0.1", *API_NAMES]
        admin = issuer.issue(issuer.make_ca(pki), "admin", ["system:masters"], hosts, pki)
        (pki / "sa.pub").write_bytes(issuer.public_key(pki / "sa.key"))
        self.kubeconfig.write_text(json.dumps(_kubeconfig(admin, "127.0.0.1")))
        return admin

    def install_node(self, admin: TlsFiles, api_address: str, **kubelet: object) -> None:
        """Write the settings of a node whose API server has this address."""
        settings = {"directory": self.directory, "pause": PAUSE, "plugins": CNI_PLUGINS}
        (self.directory / "containerd.toml").write_text(CONTAINERD.format(**settings))
        ipam = {"type": "host-local", "subnet": self.pod_cidr, "routes": [{"dst": "0.0.0.0/0"}]}
        bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "ipam": ipam}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
        for name, tree in {
            CNI_CONFIG: network,
            "data/kubeconfig": _kubeconfig(admin, api_address),
            "kubelet.json": {**self._kubelet_settings(admin), **kubelet},
        }.items():
            (self.directory / name).parent.mkdir(exist_ok=True)
            (self.directory / name).write_text(json.dumps(tree))
        layer = pause.root_file_system(os.uname().machine)
        archive = image_layers.archive(PAUSE, layer, Entrypoint=[pause.PROGRAM])
        (self.directory / "pause.tar").write_bytes(archive)
        self._isolate()
        with self._containerd() as containerd:
            self.load(self.directory / "pause.tar")
            containerd.terminate()

    def up(self) -> None:
        """Start all programs, each as early as it can work; return once the API server is ready."""
        self.start_control_plane(beside_apiserver=self._containerd)
        self._start_kubelet_and_proxy()

    def start_node(self) -> None:
        """Start only the programs of a node."""
        self._isolate()
        self._containerd()
        self._start_kubelet_and_proxy()

    def start_control_plane(
        self,
        *,
        apiserver_flags: Sequence[str] = (),
        controller_flags: Sequence[str] = (),
        beside_apiserver: Callable[[], object] = lambda: None,
    ) -> None:
        """Start only the control plane, and call `beside_apiserver` while its API server starts."""
        self._isolate()
        bin = programs()
        pki = self.data_dir / "pki"
        peer = "http://127.0.0.1:2379"
        self.start("etcd", f"--data-dir={self.directory}/etcd")
        self.start(
            bin / "kube-apiserver",
            f"--etcd-servers={peer}",
            f"--service-cluster-ip-range={SERVICE_CIDR}",
            f"--tls-cert-file={pki}/admin.crt",
            f"--tls-private-key-file={pki}/admin.key",
            f"--kubelet-client-certificate={pki}/admin.crt",
            f"--kubelet-client-key={pki}/admin.key",
            "--kubelet-preferred-address-types=InternalIP",
            f"--client-ca-file={pki}/ca.crt",
            "--authorization-mode=Node,RBAC",
            f"--service-account-key-file={pki}/sa.pub",
            "--allow-privileged",
            f"--service-account-signing-key-file={pki}/sa.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            *apiserver_flags,
        )
        beside_apiserver()
        until(self._is_api_ready, what="kube-apiserver")  # or its clients would back off
        config = f"--kubeconfig={self.kubeconfig}"
        limits = (f"--kube-api-qps={UNLIMITED}", f"--kube-api-burst={UNLIMITED}")
        controller = (config, *limits, "--leader-elect=false", "--secure-port=0")
        self.start(
            bin / "kube-controller-manager",
            *controller,
            f"--root-ca-file={pki}/ca.crt",
            *controller_flags,
        )
        self.start(bin / "kube-scheduler", *controller)

    def _start_kubelet_and_proxy(self) -> None:
        bin = programs()
        config = f"--kubeconfig={self.kubeconfig}"
        self.start(
            bin / "kubelet",
            config,
            f"--hostname-override={self.node}",
            "--config=kubelet.json",
            f"--root-dir={self.directory}/kubelet",
            f"--node-ip={self.address}",  # or each node status would wait for a DNS lookup
        )
        self.start(
            bin / "kube-proxy",
            config,
            f"--hostname-override={self.node}",
            "--proxy-mode=iptables",
            "--iptables-min-sync-period=1s",
            f"--cluster-cidr={CLUSTER_CIDR}",
            "--oom-score-adj=0",
            "--conntrack-max-per-core=0",
            "--conntrack-tcp-timeout-established=0",
            "--conntrack-tcp-timeout-close-wait=0",
        )

    def load(self, archive: Path) -> None:
        """Import an image."""
        self.run("ctr", "--namespace=k8s.io", "images", "import", archive)

    def _containerd(self) -> subprocess.Popen[str]:
        process = self.start("containerd", "--config=containerd.toml")
        until(self.path(SOCKET).exists, what="containerd")
        return process

    def _is_api_ready(self) -> bool:
        with suppress(OSError):
            return local_request(self, "GET", "/readyz")[0] == 200
        return False

    def _isolate(self) -> None:
        """Keep the programs away from the host's files and kernel settings."""
        if self.path("/run/isolated").exists():
            return
        lines = ["mount --make-rshared /", "mkdir -p var/lib var/log /run/isolated"]
        lines += [f"mount --bind var/{name} /var/{name}" for name in ("lib", "log")]
        for number, (name, value) in enumerate(HOST_SETTINGS.items()):
            file = f"/run/isolated/{number}"
            lines += [f"echo {value} >{file}", f"mount --bind {file} /proc/sys/{name}"]
        self.run("sh", "-euc", "\n".join(lines))

    def _kubelet_settings(self, admin: TlsFiles) -> dict[str, object]:
        return {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"x509": {"clientCAFile": str(admin.ca)}},
            **{"tlsCertFile": str(admin.cert), "tlsPrivateKeyFile": str(admin.key)},
            **{"clusterDNS": [DNS], "clusterDomain": "cluster.local"},
            **dict.fromkeys(
                ("kubeAPIQPS", "kubeAPIBurst", "eventRecordQPS", "eventBurst"), UNLIMITED
            ),
            **{"cgroupDriver": "cgroupfs", "enforceNodeAllocatable": [], "failCgroupV1": False},
            **{"oomScoreAdj": 0, "failSwapOn": False, "imageGCHighThresholdPercent": 100},
            "evictionHard": {"nodefs.available": "0%"},
            "volumePluginDir": f"{self.directory}/volume-plugins",
        }

    @contextmanager
    def _start_init(self, cgroups: Mapping[str, str]) -> Iterator[subprocess.Popen[str]]:
        """A kubelet needs a cgroup in every hierarchy, and our node agent only in some."""
        name = Path(next(iter(cgroups.values()))).name
        tops = [each.path for each in mounting.below("/sys/fs/cgroup") if "cgroup" in each.type]
        more = {top: f"{top}/{name}" for top in tops if top not in cgroups}
        try:
            for top, directory in more.items():
                os.makedirs(directory, exist_ok=True)
                for file in ("cpuset.cpus", "cpuset.mems"):
                    if Path(top, "cpuset.mem_exclusive").exists():
                        Path(directory, file).write_text(Path(top, file).read_text())
            with super()._start_init({**cgroups, **more}) as init:
                yield init
        finally:
            for directory in more.values():
                for path, _, _ in os.walk(directory, topdown=False):
                    os.rmdir(path)


def _kubeconfig(admin: TlsFiles, address: str) -> dict[str, object]:
    cluster = {"server": f"https://{address}:{API_PORT}", "certificate-authority": str(admin.ca)}
    user = {"client-certificate": str(admin.cert), "client-key": str(admin.key)}
    return {
        **{"apiVersion": "v1", "kind": "Config", "current-context": "it"},
        "clusters": [{"name": "it", "cluster": cluster}],
        "users": [{"name": "it", "user": user}],
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
    }
