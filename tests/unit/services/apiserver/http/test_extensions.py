"""Identity headers for aggregated API servers."""

from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.http.extensions import identity_of


def test_a_user_fits_into_headers_whatever_the_keys_are() -> None:
    user = User("ann", ("a", "b"), "7", (("example.com/100% sure", ("yes", "no")),))
    assert identity_of(user) == [
        ("X-Remote-User", "ann"),
        ("X-Remote-Uid", "7"),
        ("X-Remote-Group", "a"),
        ("X-Remote-Group", "b"),
        ("X-Remote-Extra-example.com%2F100%25%20sure", "yes"),
        ("X-Remote-Extra-example.com%2F100%25%20sure", "no"),
    ]
