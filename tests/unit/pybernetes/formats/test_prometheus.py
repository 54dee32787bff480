"""The metrics of several workers form one valid document."""

from pybernetes.formats.prometheus import merged, with_worker_label

UP = b"# HELP up Is up.\n# TYPE up gauge\n"
CALLS = b"# HELP calls_total Calls.\n# TYPE calls_total counter\n"


def test_samples_get_a_worker_label_and_are_grouped_by_family():
    first = with_worker_label(UP + b"up 1.0\n" + CALLS, 1)
    second = with_worker_label(UP + b"up 0.0\n" + CALLS + b'calls_total{a="\\n# HELP b"} 2.0\n', 2)
    assert merged(first + second) == (
        UP
        + b'up{worker="1"} 1.0\nup{worker="2"} 0.0\n'
        + CALLS
        + b'calls_total{worker="2",a="\\n# HELP b"} 2.0\n'
    )
