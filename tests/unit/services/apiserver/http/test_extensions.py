"""Identity headers for aggregated API servers."""

from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.http.extensions import identity_of


def test_user_is_encoded_in_x_remote_headers_with_escaped_extra_keys() -> None:
    user = User("ann", ("a", "b"), "7", (("example.com/100% sure", ("yes", "no")),))
    assert identity_of(user) == [
        ("X-Remote-User", "ann"),
        ("X-Remote-Uid", "7"),
        ("X-Remote-Group", "a"),
        ("X-Remote-Group", "b"),
        ("X-Remote-Extra-example.com%2F100%25%20sure", "yes"),
        ("X-Remote-Extra-example.com%2F100%25%20sure", "no"),
    ]
