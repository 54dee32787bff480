"""The Reflector state machine: its next request and the changes that it reports."""

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.objects import Event, Listed
from pybernetes.client.reflector import Change, List, Reflector, Watch
from pybernetes.machinery import errors


def config(name: str, version: int, uid: str = "") -> ConfigMap:
    meta = ObjectMeta(
        name=name, namespace="default", resource_version=str(version), uid=uid or name
    )
    return ConfigMap(metadata=meta)


def test_reflector_lists_then_watches_from_the_list_revision() -> None:
    reflector = Reflector[ConfigMap]()
    assert reflector.next_request() == List()
    a = config("a", 3)
    assert reflector.listed(Listed([a], "7")) == [Change(None, a)]
    assert reflector.next_request() == Watch("7")
    changed = config("a", 9)
    assert reflector.event(Event("MODIFIED", changed)) == [Change(a, changed)]
    assert reflector.next_request() == Watch("9")


def test_relist_reports_only_deleted_and_new_objects() -> None:
    reflector = Reflector[ConfigMap]()
    deleted = config("gone", 1)
    unchanged = config("kept", 2)
    reflector.listed(Listed([deleted, unchanged], "2"))
    reflector.failed(errors.Gone("compacted"))
    assert reflector.next_request() == List()
    new = config("new", 5)
    assert reflector.listed(Listed([unchanged, new], "5")) == [
        Change(deleted, None),
        Change(None, new),
    ]


def test_recreated_object_is_a_deletion_and_an_addition() -> None:
    reflector = Reflector[ConfigMap]()
    first = config("a", 1, "uid-1")
    second = config("a", 4, "uid-2")
    reflector.listed(Listed([first], "1"))
    assert reflector.listed(Listed([second], "4")) == [Change(first, None), Change(None, second)]


def test_unavailable_server_does_not_force_a_relist() -> None:
    reflector = Reflector[ConfigMap]()
    reflector.listed(Listed([], "4"))
    reflector.failed(errors.Unavailable("away"))
    reflector.failed(None)
    assert (reflector.next_request(), reflector.failures) == (Watch("4"), 2)
    reflector.failed(errors.Internal("what?"))
    assert reflector.next_request() == List()


def test_bookmark_only_advances_the_revision() -> None:
    reflector = Reflector[ConfigMap]()
    reflector.listed(Listed([], "4"))
    assert reflector.event(Event("BOOKMARK", config("", 8))) == []
    assert (reflector.revision, reflector.next_request()) == (8, Watch("8"))


def test_deletion_of_an_uncached_object_is_ignored() -> None:
    reflector = Reflector[ConfigMap]()
    reflector.listed(Listed([], "4"))
    assert reflector.event(Event("DELETED", config("a", 5))) == []
