"""Images of Debian's PostgreSQL, Redis and other programs, with the official images' users."""

from pathlib import Path

from .image_layers import (
    Entry,
    archive,
    busybox,
    folder,
    host_file,
    host_libraries,
    host_programs,
    layer,
    link,
)
from .requirements import POSTGRESQL

APPLETS = ("chmod", "chown", "ip", "mkdir", "wget")
ACCOUNTS = b"root:x:0:0::/root:/bin/sh\nserver:x:999:999::/:/bin/sh\nnobody:x:65534:65534::/:\n"
POSTGRES_ENTRYPOINT = b"""#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" && chown -R postgres "$PGDATA" && chmod 700 "$PGDATA"
    exec /bin/setpriv --reuid=postgres --regid=999 --clear-groups "$0" "$@"
fi
[ -s "$PGDATA/PG_VERSION" ] || {
    initdb --no-sync --auth=trust --locale=C && echo host all all all trust >>"$PGDATA/pg_hba.conf"
}
exec "$@" -c listen_addresses=*
"""


def postgres() -> bytes:
    """Return an image whose entrypoint starts as root, and switches to the user `postgres`."""
    home = max(each.parents[1] for each in POSTGRESQL.glob("*/bin/postgres"))
    programs = [home / "bin" / each for each in ("postgres", "initdb", "psql", "pg_isready")]
    programs += [home / "lib" / f"{each}.so" for each in ("plpgsql", "dict_snowball")]
    shared = Path("/usr/share/postgresql", home.name)
    data = [each for each in shared.rglob("*") if each.is_file() and "man" not in each.parts]
    files = layer(
        *(host_file(each) for each in (*programs, *data)),
        *host_libraries(programs),
        *host_programs("setpriv"),
        Entry("etc/passwd", ACCOUNTS.replace(b"server", b"postgres")),
        Entry("entrypoint", POSTGRES_ENTRYPOINT, mode=0o755),
        folder("usr/share/zoneinfo"),
        folder("var/run/postgresql", 0o2775, owner=999),
    )
    config = {"Entrypoint": ["/entrypoint"], "Cmd": ["postgres"], "StopSignal": "SIGINT"}
    return archive("postgres:latest", *_base(), files, Env=[f"PATH=/bin:{home}/bin"], **config)


def redis() -> bytes:
    files = layer(*host_programs("redis-server", "redis-cli"), folder("data", owner=999))
    config = {"Cmd": ["redis-server"], "WorkingDir": "/data", "Volumes": {"/data": {}}}
    return archive("redis:7", *_base(), files, Env=["PATH=/bin"], **config)


def alertmanager() -> bytes:
    files = layer(
        *host_programs("prometheus-alertmanager"),
        *(host_file(each) for each in Path("/usr/share/prometheus/alertmanager").glob("*.tmpl")),
        Entry("etc/alertmanager.yml", b"{route: {receiver: none}, receivers: [{name: none}]}"),
        folder("alertmanager", owner=65534),
    )
    flags = ["--config.file=/etc/alertmanager.yml", "--storage.path=/alertmanager"]
    config = {"Entrypoint": ["prometheus-alertmanager", *flags], "User": "nobody"}
    return archive("alertmanager:0", *_base(), files, Env=["PATH=/bin"], **config)


def write_context(directory: Path, *programs: str) -> None:
    """Write the context of a build whose image has a shell and these programs of the host."""
    directory.mkdir()
    layers = (*_base(), layer(*host_programs(*programs)))
    lines = ["FROM scratch", "ENV PATH=/bin"]
    for number, content in enumerate(layers):
        (directory / f"{number}.tar").write_bytes(content)
        lines.append(f"ADD {number}.tar /")
    (directory / "Dockerfile").write_text("\n".join(lines))


def _base() -> tuple[bytes, bytes]:
    links = (link(f"bin/{name}", "busybox") for name in APPLETS)
    return busybox(), layer(*links, folder("tmp", 0o1777), Entry("etc/passwd", ACCOUNTS))
