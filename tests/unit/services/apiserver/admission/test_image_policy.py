"""The ImagePolicyWebhook admission plugin."""

from pathlib import Path

import pytest
import yaml

from pybernetes.component.clock import FakeClock
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.admission.image_policy import ImagePolicyWebhook
from tests.support.admission import rejection_message
from tests.support.webhook_server import WebhookServer


def configuration(directory: Path, server: WebhookServer, **others: object) -> Json:
    """Return the plugin's configuration, with a kubeconfig that points to the webhook."""
    cluster = {"server": f"{server.url}/images", "certificate-authority": str(server.files.ca)}
    context = {"cluster": "images", "user": ""}
    tree = {
        "clusters": [{"name": "images", "cluster": cluster}],
        "contexts": [{"name": "it", "context": context}],
        "current-context": "it",
    }
    file = directory / "images.yaml"
    file.write_text(yaml.safe_dump(tree))
    return {"imagePolicy": {"kubeConfigFile": str(file), "retryBackoff": 1, **others}}


def spec(image: str) -> Json:
    return {"containers": [{"name": "a", "image": image}]}


def review_images(_: str, review: Json) -> Json:
    images = [each["image"] for each in review["spec"]["containers"]]
    status = {"allowed": "evil" not in images, "reason": "known to be evil"}
    return {**review, "status": status}


async def test_webhook_decides_on_images_and_its_response_is_cached(tmp_path: Path) -> None:
    clock = FakeClock()
    with WebhookServer(tmp_path, review_images) as server:
        plugin = ImagePolicyWebhook(configuration(tmp_path, server, denyTTL=10), clock)
        metadata = {"annotations": {"x.image-policy.k8s.io/ticket": "1", "other": "2"}}
        assert not await rejection_message(plugin, "Pod", spec=spec("good"), metadata=metadata)
        assert server.requests[0][1]["spec"] == {
            "containers": [{"image": "good"}],
            "annotations": {"x.image-policy.k8s.io/ticket": "1"},
            "namespace": "default",
        }
        for _ in range(2):
            assert await rejection_message(plugin, "Pod", spec=spec("evil")) == (
                'pods "web" is forbidden: image policy webhook backend denied one or more images: '
                "known to be evil"
            )
        assert len(server.requests) == 2
        clock.advance(11.0)
        assert await rejection_message(plugin, "Pod", spec=spec("evil"))
        assert len(server.requests) == 3
        await plugin.close()


@pytest.mark.parametrize("is_open", [True, False])
async def test_default_allow_decides_when_the_webhook_fails(tmp_path: Path, is_open: bool) -> None:
    with WebhookServer(tmp_path, lambda *_: (503, "busy")) as server:
        config = configuration(tmp_path, server, defaultAllow=is_open)
        plugin = ImagePolicyWebhook(config, FakeClock())
        message = await rejection_message(plugin, "Pod", spec=spec("good"))
        assert (message == "") is is_open
        assert len(server.requests) == 5
        await plugin.close()


def test_invalid_configuration_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="kubeConfigFile: Required value"):
        ImagePolicyWebhook({}, FakeClock())
    with (
        WebhookServer(tmp_path, review_images) as server,
        pytest.raises(ValueError, match="allowTTL: valid value is between 1 s and 1800 s"),
    ):
        ImagePolicyWebhook(configuration(tmp_path, server, allowTTL=1801), FakeClock())
