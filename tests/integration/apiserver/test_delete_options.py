"""The API server, like kube-apiserver, ignores the query of a DELETE that has a body."""

from tests.support.apiserver_process import ApiServerProcess

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def test_a_body_hides_the_dry_run_in_the_query(tmp_path):
    server = ApiServerProcess(tmp_path, "pybernetes")
    with server.running():
        for path in (f"{CONFIG_MAPS}/a", CONFIG_MAPS):
            server.request("POST", CONFIG_MAPS, {"metadata": {"name": "a"}})
            assert server.request("DELETE", f"{path}?dryRun=All")[0] == 200
            assert server.request("GET", f"{CONFIG_MAPS}/a")[0] == 200
            body = {"kind": "DeleteOptions", "apiVersion": "v1"}
            assert server.request("DELETE", f"{path}?dryRun=All", body)[0] == 200
            assert server.request("GET", f"{CONFIG_MAPS}/a")[0] == 404
