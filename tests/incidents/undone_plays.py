"""Like plays.py, for work that is never late and never gets done."""

from __future__ import annotations

import re

import pytest

JOBS = "tests.incidents.undone_jobs"
QUEUES = "--queues=default,email,celery"
IMPORTS = f"from celery import chord\nfrom {JOBS} import *\n"


@pytest.fixture
def site(site):
    modules = [*site.pgjobs["JOB_MODULES"], JOBS]
    site.pgjobs |= {"JOB_MODULES": modules, "CELERY_APP": f"{JOBS}.app", "RELEASE": "2.0"}
    return site


@pytest.fixture
def worker(site, on_call):
    site.maintenance()
    return site.worker(QUEUES)


def test_jobs_expire_in_a_mistyped_queue(site, on_call, worker):
    on_call.shell(
        "operations.cancel([send_mail.using(queue='emial').enqueue().id])\n"
        "enqueue_many([send_mail.using(queue='emial', expires=2).prepare() for _ in range(30)])"
    )

    problem = on_call.paged("in queue 'emial' expired")
    assert "Did you mean 'email'?" in problem.text
    # No worker serves the queue, so a retry that waits for results would stay at its first jobs.
    on_call.press(problem, "Retry…", reason="A typo", pace="all", stops="")
    on_call.wait(lambda: on_call.count("pending") == 30, "the redrive")
    site.run(*on_call.command(problem, "pgjobs_move")[:-1], "email", "--no-input")

    on_call.recovered(completed=30, name="send_mail")
    assert on_call.count("cancelled") == 1


def test_jobs_snooze_forever(on_call, worker):
    on_call.shell(IMPORTS + "enqueue_many([poll.prepare() for _ in range(5)])")

    on_call.press(on_call.paged("keep snoozing"), "View job")
    on_call.deploy(worker, "2.1", QUEUES)

    on_call.recovered(completed=5, name="poll")


def test_a_message_is_misnamed(on_call, worker):
    on_call.shell(IMPORTS + "approve.enqueue().send('Decision', 'yes')")

    on_call.press(on_call.paged("misnamed"), "Send message…", value="yes")

    on_call.recovered(completed=1, name="approve")


def test_two_workflows_wait_for_each_other(site, on_call, worker):
    on_call.shell(
        IMPORTS + "a, b = settle.enqueue(), settle.enqueue()\n"
        "a.send('other', b.id), b.send('other', a.id)"
    )

    (job_id,) = re.findall(r"pgjobs_cancel (\d+)", on_call.paged("wait for each other").text)
    site.run("pgjobs_cancel", job_id)
    on_call.wait(lambda: on_call.count("completed", "settle"), "the other workflow")
    site.run("pgjobs_redrive", job_id)

    on_call.recovered(completed=2, name="settle")


@pytest.mark.parametrize(("fault", "error"), [("ignore", "IgnoredInChord"), ("raise", "KeyError")])
def test_a_member_of_a_chord_does_not_return(on_call, worker, fault, error):
    on_call.shell(IMPORTS + f"chord([member.s({fault!r}), member.s()], body.s(), app=app).delay()")

    problem = on_call.paged(f"dead: {error}")
    on_call.deploy(worker, "2.1", QUEUES)
    on_call.press(problem, "Retry…", reason="Fixed in 2.1")

    on_call.recovered(completed=1, name="body")
