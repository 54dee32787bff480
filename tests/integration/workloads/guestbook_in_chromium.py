"""`make browser`: Chromium opens the guestbook through its Ingress, over HTTPS.

Not part of `make test`: Chromium aborts a request when the host's interfaces change, and other
tests add and remove them all the time.
"""

import os
from pathlib import Path

import pytest

from tests.support.local_cluster import LocalCluster, run

from .test_guestbook import guestbook, ingress_ports, on_one_runtime

__all__ = ["guestbook"]


@on_one_runtime
@pytest.mark.needs("chromium")
def test_browser_opens_the_guestbook_through_the_ingress_over_https(
    guestbook: LocalCluster, tmp_path: Path
) -> None:
    only_localhost = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE *.localhost"
    page = run(
        *("chromium", "--headless", "--no-proxy-server", only_localhost),
        *(["--no-sandbox"] if os.geteuid() == 0 else []),
        "--ignore-certificate-errors",
        f"--user-data-dir={tmp_path}",
        "--dump-dom",
        f"https://guestbook.localhost:{ingress_ports(guestbook)[443]}/",
    )
    assert "<h1>The Pybernetes guestbook</h1>" in page
