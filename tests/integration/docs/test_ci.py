"""The job of docs/ci.md that builds an application, in an imitation of a default container."""

import os
import re

import pytest
import yaml

from tests.support.gvisor import AS_NOBODY
from tests.support.image_layers import busybox
from tests.support.local_cluster import PYBERNETES, run
from tests.support.paths import ROOT
from tests.support.rootless_user import rootless_user
from tests.support.unprivileged import IMITATED

FILES = dict(re.findall(r"(?s)```\w+\n# (\S+)\n(.*?)```", (ROOT / "docs/ci.md").read_text()))
PROJECT = {
    "test_shop.py": FILES["test_shop.py"],
    "Dockerfile": """
FROM scratch
ADD base.tar /
RUN echo open >/index.html
CMD ["busybox", "httpd", "-f", "-p", "8080"]
""",
    "deploy/shop.yaml": """
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: web, image: "shop:dev", readinessProbe: {periodSeconds: 1, httpGet: {port: 8080}}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
""",
}


@pytest.mark.timeout(300)
@pytest.mark.needs("root", "busybox", "libseccomp")
def test_the_job_builds_deploys_and_tests_as_an_ordinary_user() -> None:
    *_installation, command = yaml.safe_load(FILES["build.gitlab-ci.yml"])["test"]["script"]
    with rootless_user() as user:
        (user.home / "deploy").mkdir()
        for name, text in PROJECT.items():
            (user.home / name).write_text(text)
        (user.home / "base.tar").write_bytes(busybox())
        env = (*user.prefix[user.prefix.index("env") :], f"PATH={PYBERNETES.parent}:{os.defpath}")
        job = (*IMITATED, *AS_NOBODY, *env, "no_proxy=*", "sh", "-c", command)
        assert "1 passed" in run(*job, timeout_s=240)
