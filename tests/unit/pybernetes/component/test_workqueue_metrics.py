from pybernetes.component.metrics import exposition
from pybernetes.component.workqueue import WorkQueue
from pybernetes.component.workqueue_metrics import queue_metrics


async def test_queue_metrics_report_depth_adds_retries_and_durations() -> None:
    queue = WorkQueue[str]()
    for key in ("a", "b", "b", "c"):
        queue.add(key)
    queue.done(await queue.get())
    await queue.get()
    queue.retry("d")
    queue.drop_timers()
    lines = exposition(queue_metrics([("job", queue)])).decode().splitlines()
    for name, value in (
        ("depth", 1.0),
        ("adds_total", 3.0),
        ("retries_total", 1.0),
        ("queue_duration_seconds_count", 2.0),
        ("work_duration_seconds_count", 1.0),
    ):
        assert f'workqueue_{name}{{name="job"}} {value}' in lines
    assert 'workqueue_unfinished_work_seconds{name="job"} 0.0' not in lines
