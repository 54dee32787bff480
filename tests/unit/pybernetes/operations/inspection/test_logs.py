"""Reading the logs of a cluster's services."""

from contextlib import closing

from pybernetes.operations.inspection.logs import batches


def test_logs_are_merged_by_time_and_a_traceback_stays_whole(tmp_path):
    at = "timestamp=2026-01-01T00:00:0{}Z {}\n".format
    (tmp_path / "node-1.log.1").write_text(at(1, "a") + "Traceback\n")
    (tmp_path / "node-1.log").write_text(at(4, "d") + "unfinished")
    (tmp_path / "node-2.log").write_text(at(2, "b"))
    (tmp_path / "proxy.log").write_text(at(3, "c"))

    def read(name, tail):
        with closing(batches(tmp_path, name, tail, follow=False)) as logs:
            return b" ".join(line.text.split()[-1] for line in next(logs))

    assert read("", None) == b"a Traceback b c d unfinished"
    assert read("node", 1) == b"b unfinished"
    assert read("node-2", 5) == b"b"


def test_following_yields_each_line_once(tmp_path):
    (log := tmp_path / "a.log").write_text("old\n")
    with closing(batches(tmp_path, "", 0, follow=True)) as logs:

        def after_appending(text, file=log):
            with file.open("a") as output:
                output.write(text)
            return [line.text.decode() for line in next(logs)]

        assert after_appending("half") == []
        assert after_appending(" a line\n") == ["half a line\n"]
        rotated = log.rename(tmp_path / "a.log.1")
        assert after_appending("late\nlast", rotated) == ["late\n"]
        assert after_appending("after rotation\n") == ["last", "after rotation\n"]
        log.write_text("")
        assert after_appending("truncated\n") == ["truncated\n"]
        log.unlink()
        assert after_appending("added\n", tmp_path / "b.log") == ["added\n"]
        assert after_appending("recreated\n") == ["recreated\n"]
