"""Test how tasks retry their work and report its errors."""

import json

import pytest

from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_tasks import FIRST_RETRY_S, Task, count_failures

DOWN = ProgramError("down")


def create_task(*results):
    remaining = list(results)

    def work():
        result = remaining.pop(0)
        if isinstance(result, Exception):
            raise result
        return result

    return Task("dns", work, 3.0)


def test_backoff_grows_to_usual_pause_and_ends_with_success(capsys):
    task = create_task(*[DOWN] * 5, None, 7.0, DOWN)
    assert [task.run_once() for _ in range(8)] == [0.5, 1, 2, 3, 3, 3, 7, 0.5]
    assert count_failures("failures_total", [task]).points == [((("task", "dns"),), 6)]
    events = [json.loads(line)["event"] for line in capsys.readouterr().err.splitlines()]
    assert events == ["task_failed", "task_works", "task_failed"]


@pytest.mark.parametrize(("error", "text"), [(DOWN, "down"), (TimeoutError(), "TimeoutError")])
def test_failure_lasts_until_success(error, text):
    task = create_task(error, None)
    task.run_once()
    assert (task.failure, task.get_lasting_failure(0), task.get_lasting_failure(3600)) == (text, text, "")
    task.run_once()
    assert task.failure == ""


def test_bug_is_reported_without_its_message(logged_bugs, capsys):
    bug = KeyError("canary")
    task = create_task(bug)
    task.run_once()
    assert (task.failure, logged_bugs.pop()) == ("KeyError", bug)
    assert "canary" not in capsys.readouterr().err


def test_watch_works_from_its_first_result():
    seen = []

    def watch():
        seen.append(task.failure)
        yield
        seen.append(task.failure)
        raise DOWN

    task = Task("watch", watch, 3.0)
    assert [task.run_once(), task.run_once()] == [FIRST_RETRY_S] * 2
    assert seen == ["", "", "down", ""]
