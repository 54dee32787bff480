"""The default settings in `up`, `status`, `list`, copies and kind, and the limits of a host."""

import json

import pytest

from tests.support.local_cluster import PYBERNETES, run

from .test_doctor import as_user, checks, home  # noqa: F401

pytestmark = pytest.mark.timeout(300)


def limits(output):
    return [line for line in output.splitlines() if "Not strict: " in line]


def succeeded(result):
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.needs("root", "setpriv")
def test_the_defaults_are_shown_copied_and_changed_only_after_down(as_user):  # noqa: F811
    def is_strict(flag=""):
        return json.loads(succeeded(as_user(f"pybernetes status --json {flag}")))["strict"]

    def refused(flags):
        result = as_user(f"pybernetes up {flags}")
        assert result.returncode == 1
        return result.stderr

    output = succeeded(as_user("pybernetes up"))
    assert len(limits(output)) == len({*limits(output)})
    assert any("connect() from the host" in line for line in limits(output))
    assert sum("cannot switch users" in line for line in output.splitlines()) == 1
    assert all(". Fix: " in line for line in limits(output))
    assert "from the host" in checks(as_user("pybernetes doctor --json"))["connect"]["message"]
    assert "Strict:       yes" in as_user("pybernetes status").stdout
    assert json.loads(as_user("pybernetes list --json").stdout)[0]["strict"]
    assert "--no-strict: this cluster is running with --strict; run" in refused("--no-strict")
    assert "this cluster is running with always" in refused("--images never")

    succeeded(as_user("pybernetes save saved.tar; pybernetes down; pybernetes up"))
    assert is_strict()
    try:
        assert limits(succeeded(as_user("pybernetes up --name copy --from saved.tar")))
        assert is_strict("--name copy")
    finally:
        as_user("pybernetes down --name copy --purge")

    succeeded(as_user("pybernetes backup backup.tar.gz; pybernetes down"))
    succeeded(as_user("pybernetes restore backup.tar.gz"))
    assert is_strict()


@pytest.mark.needs("root", "setpriv")
def test_strict_gives_a_cluster_all_defaults_unless_other_flags_are_given(as_user):  # noqa: F811
    def settings_after(flags):
        succeeded(as_user(f"pybernetes up {flags} && pybernetes down"))
        saved = json.loads(succeeded(as_user("cat $(find . -name cluster.json)")))
        return saved["strict"], saved["images"], saved["rootless_network"]

    old_flags = "--no-strict --images auto --rootless-network host"
    assert settings_after(old_flags) == (False, "auto", "host")
    assert settings_after("") == (False, "auto", "host")
    assert settings_after("--strict --images never") == (True, "never", "isolated")
    assert settings_after("--strict") == (True, "always", "isolated")


@pytest.mark.needs("root", "setpriv")
def test_fake_pods_have_no_limits_and_no_strict_ends_the_setting(as_user):  # noqa: F811
    assert limits(succeeded(as_user("pybernetes up --strict --runtime fake"))) == []
    succeeded(as_user("pybernetes down; pybernetes up --no-strict"))
    assert "Strict:       no" in as_user("pybernetes status").stdout
    assert "running with --no-strict" in as_user("pybernetes up --strict").stderr


@pytest.mark.needs("root", "setpriv")
@pytest.mark.parametrize(("variable", "shown"), [("", "yes"), ("PYBERNETES_KIND_STRICT=0", "no")])
def test_kind_is_strict_unless_a_variable_says_otherwise(as_user, variable, shown):  # noqa: F811
    create = "pybernetes kind create cluster --kubeconfig config"
    assert "must be true or false" in as_user(f"PYBERNETES_KIND_STRICT=yes {create}").stderr
    try:
        result = as_user(f"{variable} {create}")
        assert (result.returncode, bool(limits(result.stderr))) == (0, True), result.stderr
        assert f"Strict:       {shown}" in as_user("pybernetes status --name kind-kind").stdout
    finally:
        as_user("pybernetes kind delete cluster --kubeconfig config")


@pytest.mark.needs("root", "setpriv")
def test_up_and_doctor_say_so_while_the_proxy_has_no_raw_sockets(lab):
    machine = lab.add("laptop")
    without_raw = ("setpriv", "--bounding-set=-net_raw", "--inh-caps=-net_raw")
    up = (machine.bin / "pybernetes", "up", "--runtime=process")
    assert any("raw sockets" in line for line in limits(machine.run(*without_raw, *up)))
    doctor = machine.attempt(machine.bin / "pybernetes", "doctor", "--json")
    assert checks(doctor)["connect"]["status"] == "warning"
    machine.pybernetes("down")
    assert "raw sockets" not in machine.run(*up)


@pytest.mark.needs("root", "ip")
def test_nodes_keep_the_hosts_network_where_sysctls_are_read_only(tmp_path):
    script = """
        ip link set lo up
        mount --bind -o ro /proc/sys /proc/sys
        trap '"$0" down --purge "$1"' EXIT
        "$0" up --runtime process "$1"
    """
    command = ("unshare", "--net", "--mount", "sh", "-ec", script)
    output = run(*command, PYBERNETES, f"--data-dir={tmp_path / 'data'}")
    assert any("ports, because /proc/sys/net is read-only" in line for line in limits(output))
