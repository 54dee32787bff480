"""The objects that an API server creates at startup, and those it does not recreate."""

from pathlib import Path

from tests.support.apiserver_process import ApiServerProcess

CLASSES = "/apis/storage.k8s.io/v1/storageclasses"
TRACKING = (
    "/api/v1/namespaces/kube-system/configmaps/kube-apiserver-legacy-service-account-token-tracking"
)


HOOK = {
    "metadata": {"name": "closed"},
    "webhooks": [
        {
            "name": "closed.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "default", "name": "gone"}},
            "rules": [
                {
                    "apiGroups": ["*"],
                    "apiVersions": ["*"],
                    "operations": ["CREATE", "UPDATE"],
                    "resources": ["*/*"],
                }
            ],
        }
    ],
}


def classes_after_a_restart(server: ApiServerProcess) -> list[str]:
    server.kill("apiserver")
    server.start_apiserver()
    return [item["metadata"]["name"] for item in server.request("GET", CLASSES)[1]["items"]]


def test_bootstrap_skips_webhooks_and_does_not_recreate_storage_class(
    tmp_path: Path,
) -> None:
    server = ApiServerProcess(tmp_path, "pybernetes")
    with server.running():
        server.request("DELETE", f"{CLASSES}/standard")
        assert classes_after_a_restart(server) == []
        server.request("DELETE", TRACKING)  # as in clusters that predate the default StorageClass
        assert classes_after_a_restart(server) == ["standard"]
        annotations = server.request("GET", f"{CLASSES}/standard")[1]["metadata"]["annotations"]
        custom_class = {
            "metadata": {"name": "mine", "annotations": annotations},
            "provisioner": "example.com/mine",
        }
        assert server.request("POST", CLASSES, custom_class)[0] == 201
        server.request("DELETE", f"{CLASSES}/standard")
        server.request("DELETE", TRACKING)
        assert classes_after_a_restart(server) == ["mine"]
        hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
        assert server.request("POST", hooks, HOOK)[0] == 201
        assert server.request("POST", CLASSES, custom_class)[0] == 500
        server.request("DELETE", TRACKING)
        assert classes_after_a_restart(server) == ["mine"]
        assert server.request("GET", TRACKING)[0] == 200
