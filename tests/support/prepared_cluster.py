"""A rootless cluster that is worth saving: a seeded PostgreSQL, and an operator with a webhook."""

import base64
import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from string import Template
from threading import Event

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.linux.high_ports import on_loopback

from . import debian_images, python_image
from .image_layers import Entry, archive, layer
from .local_cluster import LocalCluster, run
from .requirements import POSTGRESQL
from .rootless_user import RootlessUser
from .waiting import until

NEEDS = ("root", "busybox", "postgres", "kubectl")
ORDERS = 500_000
SEED = """
create table customers as
    select id, md5(id::text) || '@example.com' as email from generate_series(1, {customers}) id;
create table orders as
    select id, 1 + id % {customers} as customer, md5(id::text)::uuid as reference,
        timestamp '2020-01-01' + id * interval '1 minute' as placed, id % 9973 as cents
    from generate_series(1, {orders}) id;
alter table customers add primary key (id), add unique (email);
alter table orders add primary key (id), add foreign key (customer) references customers;
create index on orders (customer);
create table writes (id integer primary key);
analyze;
checkpoint;
"""
WAIT = "--timeout=120s"
WRITE_PAUSE_S = 0.005


def write_images(directory: Path) -> list[Path]:
    """Write the archives of both images."""
    program = Entry("operator.py", Path(__file__).with_name("tenant_operator.py").read_bytes())
    config = {"Env": python_image.ENV, "Cmd": ["python3", "-I", "/operator.py"]}
    operator = archive("tenant-operator:1", python_image.python_layer(), layer(program), **config)
    images = {"postgres.tar": debian_images.postgres(), "operator.tar": operator}
    for name, content in images.items():
        (directory / name).write_bytes(content)
    return [directory / name for name in images]


@contextmanager
def started(user: RootlessUser, name: str, *flags: str) -> Iterator[PreparedCluster]:
    """Run `pybernetes up` with these flags, and purge the cluster afterwards."""
    try:
        output = user.run("up", f"--name={name}", f"--owner={os.getpid()}", *flags)
        yield PreparedCluster(user, name, Path(re.findall(r"KUBECONFIG=(.+)", output)[0]).parent)
    finally:
        user.run("down", f"--name={name}", "--purge")


class PreparedCluster:
    def __init__(self, user: RootlessUser, name: str, data_dir: Path) -> None:
        self._user = user
        self.name = name
        self.kubectl = LocalCluster(data_dir).kubectl

    def install(self, images: list[Path], orders: int = ORDERS) -> None:
        """Load the images, start both programs, seed the database and create a Tenant."""
        for each in images:
            self._user.run("load", f"--name={self.name}", each)
        self.kubectl("apply", "--filename=-", stdin=_manifests())
        self.kubectl("rollout", "status", WAIT, "statefulset/postgres", "deployment/operator")
        until(lambda: self.query("select 1"), ignoring=(AssertionError,))  # the Service's endpoint
        self.query(SEED.format(orders=orders, customers=orders // 10))
        self.add_tenant("first")

    def add_tenant(self, name: str) -> str:
        """Create a Tenant; return the identity of the operator that reconciled it."""
        tenant = {"apiVersion": "example.com/v1", "kind": "Tenant", "metadata": {"name": name}}
        self.kubectl("create", "--filename=-", stdin=json.dumps(tenant))
        leader = "jsonpath={.status.leader}"
        return self.kubectl("wait", WAIT, f"tenant/{name}", f"--for={leader}", f"-o{leader}")

    def psql(self) -> list[str]:
        """Return the command of a client on the host that connects to the Service."""
        cluster_ip = self.kubectl("get", "service/postgres", "-ojsonpath={.spec.clusterIP}")
        address = on_loopback(cluster_ip)  # where the host reaches a rootless cluster's Service
        program = max(POSTGRESQL.glob("*/bin/psql"))
        return [str(program), "-XqAt", "-vON_ERROR_STOP=1", f"-h{address}", "-Upostgres"]

    def query(self, sql: str) -> str:
        return run(*self.psql(), stdin=sql).strip()

    @contextmanager
    def taking_writes(self) -> Iterator[list[float]]:
        """Insert the rows 1, 2, ... into `writes` over one connection, which must not fail.

        The list grows by the time of each acknowledgement.
        """
        acknowledged_s: list[float] = []
        command = self.psql()
        is_done = Event()
        first = int(self.query("select count(*) + 1 from writes"))

        def write() -> None:
            pipe = subprocess.PIPE
            with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as client:
                assert client.stdin is not None
                assert client.stdout is not None
                while not is_done.wait(WRITE_PAUSE_S):
                    row = first + len(acknowledged_s)
                    sql = f"insert into writes values ({row}) returning id;"
                    print(sql, file=client.stdin, flush=True)
                    assert client.stdout.readline() == f"{row}\n"
                    acknowledged_s.append(time.monotonic())

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                until(lambda: acknowledged_s or writer.done())
                yield acknowledged_s
            finally:
                is_done.set()
            writer.result()


def _manifests() -> str:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        tls = issue(make_ca(directory), "operator", (), ["operator.default.svc"], directory)
        files = {"CA": tls.ca, "CERTIFICATE": tls.cert, "KEY": tls.key}
        values = {key: base64.b64encode(each.read_bytes()).decode() for key, each in files.items()}
    return Template(Path(__file__).with_suffix(".yaml").read_text()).substitute(values)
