"""The command line for a user who has only a named cluster: selection, logs and completion."""

import os
import re
import signal
import subprocess

import pytest

from tests.support.local_cluster import PYBERNETES, LocalCluster, running


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    with running(LocalCluster(home / ".pybernetes/clusters/shop")) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def home(shop, monkeypatch):
    monkeypatch.chdir(home := shop.data_dir.parents[2])
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("KUBECONFIG", str(shop.kubeconfig))
    monkeypatch.setenv("PATH", f"{PYBERNETES.parent}:{os.environ['PATH']}")
    return home


def shell(script, program="bash"):
    return subprocess.run([program, "-c", script], capture_output=True, text=True, timeout=120)


def test_only_commands_that_read_follow_the_kubeconfig():
    down = shell("pybernetes down --purge")
    assert down.returncode == 0
    assert "  pybernetes down --name shop" in down.stdout.splitlines()
    load = shell("pybernetes load 'a b' --name typo")
    assert load.returncode == 1
    assert "  pybernetes load 'a b' --name shop" in load.stderr.splitlines()
    why = shell("pybernetes why")
    assert (why.returncode, why.stderr) == (0, "Using kubectl's current cluster: --name shop\n")


@pytest.mark.parametrize(
    ("setup", "is_followed"),
    [
        ("cp $KUBECONFIG copy; KUBECONFIG=missing::copy", True),
        ("mkdir .kube; cp $KUBECONFIG .kube/config; unset KUBECONFIG", True),
        ("echo 'current-context: other' >first; KUBECONFIG=first:$KUBECONFIG", False),
        ("sed 's/\\(authority-data:\\).*/\\1 YQ==/' $KUBECONFIG >other; KUBECONFIG=other", False),
        ("echo '[' >invalid; KUBECONFIG=invalid", False),
        ("export PYBERNETES_DATA_DIR=elsewhere", False),
    ],
)
def test_the_cluster_is_that_of_the_current_context(shop, setup, is_followed):
    result = shell(f"{setup}; pybernetes env")
    assert (str(shop.kubeconfig) in result.stdout) == is_followed
    assert result.stderr.startswith("Using" if is_followed else "pybernetes: there is no cluster")


def test_a_stopped_default_cluster_yields_only_to_a_running_one(shop, tmp_path):
    setup = f"HOME={tmp_path}; mkdir ~/.pybernetes; cp {shop.data_dir}/cluster.json ~/.pybernetes"
    assert str(shop.kubeconfig) in shell(f"{setup}; pybernetes env").stdout
    shop.down()
    assert f"KUBECONFIG={tmp_path}/.pybernetes/" in shell(f"HOME={tmp_path} pybernetes env").stdout
    shop.up()


def test_logs_are_followed_while_a_hint_restarts_the_cluster(shop, tmp_path):
    shop.down()
    before = shell("pybernetes logs apiserver").stdout
    assert before == (shop.spec.logs / "apiserver.log").read_text()
    command = (PYBERNETES, "logs", "apiserver", "-f", "--name=shop")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(("env", "--default-signal=INT", *command), text=True, **pipes) as logs:
        assert logs.stdout.read(len(before)) == before
        assert f"up --data-dir {shop.data_dir}`" in shell(f"HOME={tmp_path} pybernetes why").stderr
        (hint,) = re.findall("`(.*)`", shell("pybernetes why").stderr)
        assert hint == "pybernetes up --name shop"
        assert shell(hint).returncode == 0
        assert logs.stdout.readline().startswith("timestamp=")
        logs.send_signal(signal.SIGINT)
        assert (logs.communicate()[1], logs.returncode) == ("", 130)


def test_logs_are_escaped_and_end_with_their_pipe(shop):
    (shop.spec.logs / "idle.log").write_bytes(b"\x1b[2J\xff\n")
    result = shell("pybernetes logs idle -f --name shop | head -1")
    assert (result.stdout, result.stderr) == ("\\x1b[2J\\xff\n", "")
    assert "no service '../a'; choose from apiserver," in shell("pybernetes logs ../a").stderr


@pytest.mark.parametrize(
    ("line", "completion"),
    [
        ("sta", "status"),
        ("up --kub", "--kubernetes-version"),
        ("up --runtime d", "docker"),
        ("down --name ", "shop"),
        ("logs sch", "scheduler"),
        ("restore .pyb", ".pybernetes/"),
        ("kind create c", "cluster"),
    ],
)
def test_bash_completes_commands_flags_and_values(line, completion):
    script = f"""
        eval "$(pybernetes completion bash)"
        COMP_LINE='pybernetes {line}'; COMP_POINT=${{#COMP_LINE}}
        $(complete -p pybernetes | sed 's/.*-F //'); echo ${{COMPREPLY[@]}}
    """
    assert shell(script).stdout == f"{completion}\n"


@pytest.mark.needs("fish")
def test_fish_completes_with_descriptions():
    script = "pybernetes completion fish | source; complete -C 'pybernetes lis'"
    assert shell(script, "fish").stdout == "list\tList all clusters.\n"


@pytest.mark.needs("zsh")
def test_zsh_completes_on_tab(home):
    (home / ".zshrc").write_text(
        'autoload compinit; compinit -u; eval "$(pybernetes completion zsh)"'
    )
    script = r"""
        zmodload zsh/zpty; zpty z zsh -di
        zpty -w z $'pybernetes vers\t >completed; exit'; zpty -r z >/dev/null; cat completed
    """
    assert shell(script, "zsh").stdout.startswith("pybernetes 0.")
