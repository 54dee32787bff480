"""What the proxy sends to aggregated API servers, and what it accepts from them."""

from types import SimpleNamespace

import pytest

from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.backends.resolving import Upstream
from pybernetes.services.apiserver.http.extensions import Extension, identity_headers
from pybernetes.transport.http.exchange import Exchange, Head


def test_user_is_encoded_in_x_remote_headers_with_escaped_extra_keys() -> None:
    user = User("ann", ("a", "b"), "7", (("example.com/100% sure", ("yes", "no")),))
    assert identity_headers(user) == [
        ("X-Remote-User", "ann"),
        ("X-Remote-Uid", "7"),
        ("X-Remote-Group", "a"),
        ("X-Remote-Group", "b"),
        ("X-Remote-Extra-example.com%2F100%25%20sure", "yes"),
        ("X-Remote-Extra-example.com%2F100%25%20sure", "no"),
    ]


class Client:
    """Records the status and the header names of a response without a body."""

    def start(self, status, headers, size=None):
        self.received = status, [name for name, _ in headers]

    async def respond(self, status, headers, body=b""):
        self.start(status, headers)

    def end(self):
        pass


@pytest.mark.parametrize(
    ("status", "header", "received"),
    [
        (307, "Location", (502, ["Content-Type"])),
        (302, "location", (502, ["Content-Type"])),
        (304, "ETag", (304, ["ETag"])),
        (201, "Location", (201, ["Location"])),
    ],
)
async def test_redirect_is_not_passed_to_the_client(status, header, received):
    proxy = Extension(Upstream("https", "a", 443), None, User("ann", ()), None, "a", False)
    opening = SimpleNamespace(reply=Client(), request=SimpleNamespace(header=lambda _: "api"))
    head = Head(status, [(header, "https://example.com/")], None)
    await proxy.relay_response(opening, "", head, Exchange(None, "HEAD"))
    assert opening.reply.received == received
