import pytest

from pybernetes.services.store.servicers import passwords


@pytest.mark.core
def test_only_the_correct_password_matches() -> None:
    stored = passwords.hash_password("secret")
    assert passwords.matches("secret", stored)
    assert not passwords.matches("Secret", stored)
    assert not passwords.matches("", stored)


def test_empty_hash_matches_no_password() -> None:
    assert not passwords.matches("", b"")


@pytest.mark.core
def test_equal_passwords_get_different_salted_hashes() -> None:
    assert passwords.hash_password("secret") != passwords.hash_password("secret")
    assert b"secret" not in passwords.hash_password("secret")
