"""Each incident tops the overview, sends one alert and one recovery, and its remedy works.

Run by ``make search NAME=incidents``. The paused queue is in test_paused_queue.py.
"""

from __future__ import annotations

import threading
from http.server import ThreadingHTTPServer

import psycopg
import pytest

from tests.incidents.browser import text_of
from tests.monitoring.alerts.conftest import Handler, web  # noqa: F401


@pytest.fixture
def worker(site, on_call):
    site.maintenance()
    return site.worker()


def test_a_release_raises_until_its_jobs_are_dead(on_call, worker):
    worker = on_call.deploy(worker, "2.0")
    on_call.shell("enqueue_many([invoice.prepare() for _ in range(30)])")

    problem = on_call.paged("dead: KeyError")
    assert "Release: 2.0" in problem.text
    on_call.deploy(worker, "2.1")
    on_call.press(problem, "Retry…", reason="Fixed in 2.1")

    on_call.recovered(completed=30, name="invoice")


def test_a_release_raises_in_jobs_with_25_attempts(on_call, worker):
    worker = on_call.deploy(worker, "2.0")
    on_call.shell("enqueue_many([sync.prepare() for _ in range(30)])")

    problem = on_call.paged("failing: KeyError")
    assert "Release: 2.0" in problem.text
    on_call.deploy(worker, "2.1")
    on_call.press(problem, "Retry now…", reason="Fixed in 2.1")

    on_call.recovered(completed=30, name="sync")


def test_an_outage_follows_one_dead_job(site, on_call, worker):
    worker = on_call.deploy(worker, "2.0")
    on_call.shell("welcome.enqueue()")
    on_call.paged("welcome job is dead")

    on_call.shell("enqueue_many([welcome.prepare() for _ in range(125)])")
    on_call.wait(lambda: site.subjects[1:] and on_call.count("dead") == 126, "an escalation")
    assert "welcome jobs are dead" in site.subjects[1]
    on_call.deploy(worker, "2.1")
    on_call.press(on_call.first_problem("126"), "Retry…", reason="Fixed in 2.1", pace="all")

    on_call.recovered(completed=126, name="welcome", escalations=1)
    assert site.subjects[-1].startswith("Resolved: 126 ")


def test_a_long_import_keeps_advancing(site, on_call, worker):
    on_call.shell("enqueue_many([import_rows.prepare(rows=n) for n in [1] * 20 + [400]])")

    def is_done():
        assert (site.subjects, on_call.browser.problems()) == ([], [])
        return on_call.count("completed", "import_rows") == 21

    on_call.wait(is_done, "the import")


def test_a_webhook_host_is_dead(on_call, worker):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler, bind_and_activate=False) as host:
        # It refuses connections until it listens.
        host.server_bind()
        host.texts, host.statuses = [], []
        on_call.shell(
            f"enqueue_many([post_webhook.prepare(port={host.server_port}) for _ in range(30)])"
        )

        assert "URLError" in on_call.paged("Breaker 'partner'").text
        on_call.wait(lambda: "Probe now" in on_call.browser.problems()[0].text, "the button")
        host.server_activate()
        threading.Thread(target=host.serve_forever, daemon=True).start()
        on_call.browser.press("Probe now")

        on_call.recovered(completed=30, name="post_webhook")
        host.shutdown()


def test_a_keyed_breaker_is_opened_manually(on_call, worker):
    on_call.shell(
        "operations.open_breaker('keyed', reason='Their maintenance window')\n"
        "enqueue_many([call.prepare(host=f'host{n % 3}') for n in range(10)])"
    )

    on_call.press(on_call.paged("Breaker 'keyed' is open"), "Probe now")

    on_call.recovered(completed=10, name="call")


def test_one_of_two_workers_is_killed(site, on_call):
    # Long enough that it is the button that recovers the jobs.
    site.pgjobs["LEASE_DURATION"] = 600
    on_call.start_admin()
    site.maintenance()
    victim = site.worker()
    on_call.shell("enqueue_many([transcode.prepare() for _ in range(3)])")
    on_call.wait(lambda: on_call.count("running", "transcode") == 3, "jobs in flight")
    site.worker()
    victim.kill()

    on_call.press(on_call.paged("is unresponsive"), "Recover jobs now…")

    on_call.recovered(completed=3, name="transcode")


@pytest.mark.parametrize("others", [[], ["--queues", "reports"]], ids=["anywhere", "of_its_queue"])
def test_the_only_worker_is_killed(site, on_call, worker, others):
    if others:
        site.worker(*others)
    on_call.shell("enqueue_many([transcode.prepare() for _ in range(3)])")
    on_call.wait(lambda: on_call.count("running", "transcode") == 3, "jobs in flight")
    worker.kill()

    problem = on_call.paged("is unresponsive", sleeps=False)
    on_call.linger()
    on_call.linger()
    on_call.first_problem("no workers")
    assert len(site.subjects) == 1, site.subjects
    assert "pgjobs_worker" in site.mail.messages[0].get_content()
    site.start(*on_call.command(problem, "pgjobs_worker"))

    on_call.recovered(completed=3, name="transcode")


def test_a_transaction_stays_open(site, on_call):
    site.environment["INCIDENT_LONGEST_IDLE"] = "5"
    site.maintenance()
    site.worker()
    on_call.start_admin()
    forgotten = psycopg.connect(site.server.url(), application_name="psql")
    try:
        forgotten.execute("UPDATE auth_user SET first_name = 'Ann'")
        on_call.shell("send_mail.enqueue()")

        on_call.press(on_call.paged("idle transaction"), "How to fix it")
        site.value(text_of(on_call.browser.page.select("#findings pre")[0]))

        on_call.recovered(completed=1, name="send_mail")
    finally:
        forgotten.close()


def test_maintenance_is_not_running(site, on_call):
    site.worker("--no-maintain")
    on_call.shell("send_mail.using(after=send_mail.enqueue()).enqueue()")

    problem = on_call.paged("maintenance process is not running")
    site.start(*on_call.command(problem, "pgjobs_maintain"))

    on_call.recovered(completed=2, name="send_mail")


def test_no_worker_serves_a_queue(site, on_call):
    site.maintenance()
    site.worker("--queues", "default,billing")
    on_call.shell("enqueue_many([send_mail.using(queue='biling').prepare() for _ in range(20)])")

    on_call.press(
        on_call.paged("'biling' has no workers"), "Move jobs…", to_queue="billing", reason="A typo"
    )

    on_call.recovered(completed=20, name="send_mail")


@pytest.mark.parametrize("remedy", ["former_names", "pgjobs_move"])
def test_a_scheduled_job_is_renamed(site, on_call, remedy):
    site.environment["INCIDENT_NAME"] = "mail_digest"
    maintenance, worker = site.maintenance(), site.worker()
    on_call.start_admin()
    # What the previous release has left behind.
    del site.environment["INCIDENT_NAME"]
    on_call.shell(
        "operations.put_schedule(digest, name='digest', every='20s')\n"
        "enqueue_many([digest.prepare() for _ in range(8)])"
    )
    site.environment["INCIDENT_NAME"] = "mail_digest"

    problem = on_call.paged("Schedule 'digest' enqueues send_digest")
    if remedy == "former_names":
        assert 'former_names=["send_digest"]' in problem.text
        site.environment["INCIDENT_FORMER_NAMES"] = "send_digest"
        site.maintenance()
        maintenance.terminate()
        on_call.deploy(worker, "1.1")
        on_call.start_admin()
    else:
        on_call.press(problem, "View schedules")
        on_call.browser.press("digest")
        on_call.browser.submit(job_name="mail_digest")
        move = on_call.command(problem, "pgjobs_move")
        site.run(*(word.replace("NAME", "mail_digest") for word in move))

    on_call.recovered(completed=10, name="_digest")


def test_a_handler_hangs(on_call, worker):
    on_call.shell(
        "print_label.using(group='shop').enqueue(hangs=True)\n"
        "enqueue_many([send_mail.using(group='shop').prepare() for _ in range(30)])\n"
        "enqueue_many([print_label.using(delay=2).prepare() for _ in range(59)])"
    )

    problem = on_call.paged("print_label) has been running")
    assert "Limit 'printer' is blocking 59 jobs" in problem.text
    on_call.press(problem, "Force stop…")

    on_call.recovered(completed=59, name="print_label")
    assert on_call.count("completed", "send_mail") == 30


def test_a_callback_waits_for_a_hung_member(site, on_call, worker):
    on_call.shell(
        "members = [render.prepare(), *(invoice.prepare() for _ in range(9))]\n"
        "enqueue_batch(members, always=send_mail.prepare())"
    )

    problem = on_call.paged("render) has been running")
    assert "stalled" in problem.text
    site.run(*on_call.command(problem, "pgjobs_cancel"))

    on_call.recovered(completed=1, name="send_mail")


def test_a_callback_needs_the_success_of_a_hung_member(site, on_call):
    site.pgjobs["ALERT_ADMIN_URL"] = on_call.url
    site.worker("--maintain")
    on_call.shell("enqueue_batch([export.prepare()], on_success=send_mail.prepare())")

    on_call.paged("export) has been running")
    on_call.browser.open(site.mail.messages[0].get_content().split()[-1])
    on_call.browser.press("Force stop…")
    assert "send_mail" in text_of(on_call.browser.page)
    on_call.browser.press("Stop and run again…")
    on_call.browser.submit()

    on_call.recovered(completed=1, name="send_mail")


def test_a_job_kills_its_workers(site, on_call):
    # The supervisor must get the time to replace a worker, even on a slow machine.
    site.pgjobs |= {"RELEASE": "2.0", "HEARTBEAT_INTERVAL": 8, "LEASE_DURATION": 26}
    site.maintenance()
    supervisor = site.worker("--processes", "2")
    on_call.shell("resize.enqueue()")

    problem = on_call.paged("resize job is dead: PoisonPill")
    on_call.deploy(supervisor, "2.1")
    on_call.press(problem, "Retry…", reason="Fixed in 2.1")

    on_call.recovered(completed=1, name="resize")


def test_the_only_process_keeps_running_out_of_memory(site, on_call):
    worker = site.worker("--maintain")
    on_call.shell("enqueue_many([thumbnail.prepare() for _ in range(4)])")

    def has_finished():
        nonlocal worker
        if worker.poll() is not None:
            worker = site.worker("--maintain")
        return on_call.count("completed", "thumbnail") == 4

    on_call.wait(has_finished, "the jobs")
    assert "thumbnail" in on_call.paged("Workers keep crashing").title
    assert "Run fewer of them at once" in site.mail.messages[0].get_content()
    worker.terminate()
    site.pgjobs["RELEASE"] = "1.1"
    site.environment["INCIDENT_LIMITED"] = "1"
    site.worker("--maintain")
    on_call.shell("enqueue_many([thumbnail.prepare() for _ in range(4)])")

    on_call.recovered(completed=8, name="thumbnail")


def test_the_workers_lack_the_code(site, on_call, worker):
    site.environment["INCIDENT_NAME"] = "new_digest"
    on_call.shell("enqueue_many([digest.prepare() for _ in range(5)])")

    assert "Deploy the code" in on_call.paged("waiting for a worker that can run").text
    on_call.deploy(worker, "1.1")

    on_call.recovered(completed=5, name="new_digest")


def test_a_problem_comes_and_goes_three_times(site, on_call):
    site.pgjobs["ALERT_INTERVAL"] = 0.7
    site.worker("--maintain")
    on_call.shell("operations.set_target('mail', 1)")

    for emails in (2, 3, 3):
        on_call.shell("operations.pause('mail'); send_mail.using(queue='mail').enqueue()")
        on_call.linger()
        on_call.press(on_call.first_problem("is paused"), "Resume mail…")
        on_call.wait(lambda emails=emails: len(site.subjects) == emails, f"{emails} emails")
        on_call.linger()

    on_call.wait(lambda: site.subjects[3:], "the second recovery")
    assert [one.partition(":")[0] for one in site.subjects] == ["Error", "Resolved"] * 2
    assert on_call.count("completed", "send_mail") == 3


def test_everything_is_down_and_restarts(site, on_call, web):  # noqa: F811
    """Only the outside monitor can tell. The restart is the remedy, and no new incident."""
    site.pgjobs |= {"ALERT_HEARTBEAT_URL": web.url, "LEASE_DURATION": 45}
    worker = site.worker("--maintain")
    on_call.shell("transcode.enqueue()")
    on_call.wait(lambda: web.pings and on_call.count("running"), "a job in flight")
    worker.kill()

    problem = on_call.first_problem("is unresponsive")
    web.pings.clear()
    on_call.linger()
    assert web.pings == []
    site.start(*on_call.command(problem, "pgjobs_worker"), "--maintain")

    on_call.wait(lambda: web.pings and on_call.count("completed", "transcode"), "the retry")
    on_call.linger()
    assert (site.subjects, on_call.browser.problems()) == ([], [])


def test_a_callback_is_cancelled_by_a_dead_member(on_call, worker):
    worker = on_call.deploy(worker, "2.0")
    on_call.shell(
        "members = [invoice.prepare(is_affected=n == 0) for n in range(10)]\n"
        "enqueue_batch(members, on_success=send_mail.prepare())"
    )

    problem = on_call.paged("dead: KeyError")
    assert "send_mail job was cancelled" in problem.text
    on_call.deploy(worker, "2.1")
    on_call.press(problem, "Retry…", reason="Fixed in 2.1")

    on_call.recovered(completed=1, name="send_mail")


def test_a_limit_is_full(on_call, worker):
    on_call.shell("enqueue_many([geocode.prepare() for _ in range(100)])")

    on_call.press(on_call.paged("Limit 'geocoder' is blocking 95 jobs"), "View limit")
    on_call.browser.submit(per_period_override="100000")

    on_call.recovered(completed=100, name="geocode")


def test_the_database_is_away_for_19_seconds(site, on_call):
    # A worker exits if an outage outlasts its leases, and the commands below can prolong this one.
    site.pgjobs["LEASE_DURATION"] = 120
    site.maintenance()
    worker = site.worker()
    on_call.shell("enqueue_many([send_mail.prepare(seconds=5) for _ in range(10)])")
    site.server.stop("immediate")
    away = threading.Timer(19, lambda: None)
    away.start()

    # The admin can't show this one, because its sessions and users are in that database.
    on_call.alerted("cannot be read")
    assert "manage.py pgjobs_doctor" in site.mail.messages[0].get_content()
    print(site.run("pgjobs_health", status=1), site.run("pgjobs_doctor", status=2))
    away.join()
    site.server.start()

    on_call.recovered(completed=10, name="send_mail")
    assert worker.poll() is None
