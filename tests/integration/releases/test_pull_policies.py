"""An image name gets the default pull policy of kube-apiserver; stored workloads keep theirs."""

import random

import pytest

from tests.support.kube_apiserver import Reference, recent_program

HEX = "0123456789abcdef"
NAMES_PER_REQUEST = 200
# Each part of a name has common forms, and rare ones that are invalid or just valid.
HOSTS = (
    ["", "quay.io/", "localhost/", "host:5000/", "docker.io/", "index.docker.io/", "[::1]:5/"],
    ["Org/", "my_host.com/", "my_host.com:5/", "My_host.com/", "-a.b/", "a..b/", "a:b/", "/", "é/"],
)
PATHS = (
    ["app", "org/app", "a__b", "a--b.c", "0"],
    [
        *("${IMAGE}", "App", "org/App", "a___b", "a._b", "a/", "a//b", " ", "a b", "a\n", "é", ""),
        *(HEX * 4, *("a" * length for length in (243, 244, 247, 248, 255, 256))),
    ],
)
TAGS = (["", ":latest", ":1.0"], [":", ":Latest", ":latest ", ":latest:1", ":latest/a", ":-a"])
DIGESTS = (
    ["", "", f"@sha256:{HEX * 4}"],
    [
        *("@", "@sha256:abc", f"@sha256:{HEX.upper() * 4}", f"@md5:{HEX * 2}"),
        *(f"@sha384:{HEX * 6}", f"@sha512:{HEX * 8}", f"@sha512:{HEX * 4}"),
    ],
)


def image_name(rng):
    parts = (HOSTS, PATHS, TAGS, DIGESTS)
    return "".join(rng.choice(rare if rng.random() < 0.3 else common) for common, rare in parts)


def default_policies(session, images):
    """Return the default policy of each image, as a container, an init container and a volume."""
    spec = {
        "containers": [{"name": f"c{n}", "image": each} for n, each in enumerate(images)],
        "initContainers": [{"name": f"i{n}", "image": each} for n, each in enumerate(images)],
        "volumes": [
            {"name": f"v{n}", "image": {"reference": each}} for n, each in enumerate(images)
        ],
    }
    template = {"metadata": {"name": "images"}, "template": {"spec": spec}}
    path = "/api/v1/namespaces/baseline/podtemplates?dryRun=All"
    spec = session.post(path, template)["template"]["spec"]
    return {
        image: (main["imagePullPolicy"], init["imagePullPolicy"], volume["image"]["pullPolicy"])
        for image, main, init, volume in zip(
            images, spec["containers"], spec["initContainers"], spec["volumes"], strict=True
        )
    }


def ephemeral_policies(session, images):
    """Return the default policy of each image as an ephemeral container."""
    pods = "/api/v1/namespaces/baseline/pods"
    spec = {"containers": [{"name": "main", "image": "app"}]}
    session.post(pods, {"metadata": {"name": "debugged"}, "spec": spec})
    added = [{"name": f"e{n}", "image": each} for n, each in enumerate(images)]
    path = f"{pods}/debugged/ephemeralcontainers"
    pod = session.patch(path, {"spec": {"ephemeralContainers": added}})
    return {each["image"]: each["imagePullPolicy"] for each in pod["spec"]["ephemeralContainers"]}


@pytest.mark.needs("kube-apiserver", "etcd")
def test_generated_image_names_get_the_policy_of_kube_apiserver(start, tmp_path):
    reference = Reference(tmp_path, "etcd")
    reference.path = recent_program()  # 1.31 also counts the host towards a name's 255 characters
    real = start("--feature-gates=ImageVolume=true", server=reference)
    ours = start()
    rng = random.Random(1)
    for _ in range(25):
        images = [name for _ in range(NAMES_PER_REQUEST) if (name := image_name(rng))]
        assert default_policies(ours, images) == default_policies(real, images)
    unpadded = [name for name in images if name == name.strip()]
    assert ephemeral_policies(ours, unpadded) == ephemeral_policies(real, unpadded)


@pytest.mark.needs("kubectl")
@pytest.mark.parametrize("flags", [(), ("--server-side",)], ids=["client-side", "server-side"])
def test_unchanged_apply_keeps_the_policy_that_an_older_release_defaulted(start, flags):
    session = start()
    spec = {
        "containers": [{"name": "main", "image": "${IMAGE}"}],
        "volumes": [{"name": "data", "image": {"reference": "org/Data"}}],
    }
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": spec}
    manifest = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "baseline"},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }
    path = "/apis/apps/v1/namespaces/baseline/deployments/web"
    session.server.kubectl("apply", *flags, "-f", "-", stdin=manifest)
    old = session.get(path)
    old["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "Always"
    old["spec"]["template"]["spec"]["volumes"][0]["image"]["pullPolicy"] = "Always"
    owners = old["metadata"]["managedFields"]
    session.put(path, old)
    # Like a default, the policy must not belong to the manager that has just changed it.
    before = session.patch(path, {"metadata": {"managedFields": owners}})
    session.server.kubectl("apply", *flags, "-f", "-", stdin=manifest)
    assert session.get(path) == before
