"""An existing cluster gets the Service kube-dns, and its users' Services stay as they are."""

from pathlib import Path
from typing import Any

from tests.support.apiserver_process import running_apiserver
from tests.support.waiting import until

SYSTEM = "/api/v1/namespaces/kube-system"
ADDRESS = "10.96.0.10"


def service(name: str, address: str) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"clusterIP": address, "ports": [{"port": 53}]}}


def test_kube_dns_yields_its_name_and_its_address_to_a_users_service(tmp_path: Path) -> None:
    with running_apiserver(tmp_path, "pybernetes") as api:

        def restart() -> None:
            api.kill("apiserver")
            api.flags = ("--component-endpoints=kube-proxy=10.0.0.1:10256",)
            api.start_apiserver()

        def get(plural: str, name: str = "kube-dns") -> Any:
            until(lambda: api.request("GET", f"{SYSTEM}/{plural}/{name}")[0] == 200)
            return api.request("GET", f"{SYSTEM}/{plural}/{name}")[1]

        def delete(*paths: str) -> None:
            assert {api.request("DELETE", f"{SYSTEM}/{each}")[0] for each in paths} == {200}

        _, mine = api.request("POST", f"{SYSTEM}/services", service("mine", ADDRESS))
        restart()
        assert get("services")["spec"]["clusterIP"] == "None"
        assert get("endpoints")["subsets"][0]["addresses"] == [{"ip": ADDRESS}]
        assert get("services", "mine") == mine

        delete("services/mine", "services/kube-dns")
        restart()
        assert get("services")["spec"]["clusterIP"] == ADDRESS
        assert get("endpoints")["subsets"][0]["addresses"] == [{"ip": ADDRESS}]

        delete("services/kube-dns", "endpoints/kube-proxy")
        _, mine = api.request("POST", f"{SYSTEM}/services", service("kube-dns", "10.96.0.11"))
        restart()
        get("endpoints", "kube-proxy")
        assert get("services") == mine
        assert api.request("GET", f"{SYSTEM}/endpoints/kube-dns")[0] == 404
