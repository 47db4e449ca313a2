"""The real Sentry SDK in a real worker. It patches its process, so it never runs in the tests'."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

from tests import factories
from tests.fixtures.workers import wait_until

sentry_sdk = pytest.importorskip("sentry_sdk")
pytestmark = pytest.mark.exhaustive

POOLS = ("threads", "processes", "async")
IBAN = "DE02120300000000202051"
ONE_AT_A_TIME = ("--concurrency", "1", "--process-concurrency", "1")
# Building an event blocks the event loop, which must not count as stuck on a slow machine.
LONG_LEASE = {"LEASE_DURATION": 60}


@pytest.fixture
def sent(processes, tmp_path):
    """Return a function that lists what the SDK has sent of one type."""
    file = tmp_path / "sentry"
    file.touch()
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": "tests.sentry.settings",
        "PGJOBS_TEST_SENTRY": str(file),
    }

    def read(kind):
        lines = file.read_text().split("\n")[:-1]
        return [item for found, item in map(json.loads, lines) if found == kind]

    return read


def transactions(sent):
    """Return the name, trace and status of each root span, in the format of either version."""
    whole = [(one["transaction"], one["contexts"]["trace"]) for one in sent("transaction")]
    spans = [span for batch in sent("span") for span in batch["items"] if span["is_segment"]]
    return [
        (name, span["trace_id"], span.get("status") == "ok")
        for name, span in (*whole, *((span["name"], span) for span in spans))
    ]


@pytest.mark.slow
def test_attempts_of_all_pools_are_isolated_traced_and_reported_at_death(processes, sent):
    # The SDK sends the producer's command line and variables.
    processes.environment["IBAN"] = IBAN
    code = "from tests.sentry.jobs import enqueue_in_trace; enqueue_in_trace()"
    assert processes.start("shell", "-c", code).wait() == 0
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"SENTRY_CHECK_INS": True})
    meta = {"schedule": "Daily report", "slot": "2027-01-04T05:00:00+00:00"}
    factories.pending_job(job_name="report", payload={}, meta=meta, max_attempts=2)

    worker = processes.worker(*ONE_AT_A_TIME, durations=LONG_LEASE)
    processes.wait_until_empty()
    worker.popen.terminate()
    worker.wait()
    wait_until(
        lambda: sum("." in name for name, *_ in transactions(sent)) == 4 * len(POOLS),
        "the SDK has sent the transactions of all pools",
    )

    events = sent("event")
    of_job = lambda name: [one for one in events if one.get("tags", {}).get("job.name") == name]  # noqa: E731
    traced = transactions(sent)
    (trace,) = [trace for name, trace, _ in traced if name == "request"]
    for pool in POOLS:
        (death,) = of_job(f"fail.{pool}")
        (exception,) = death["exception"]["values"]
        assert death["tags"]["region"] == "eu"
        assert exception["type"] == "ZeroDivisionError"
        assert exception["mechanism"]["type"] == "django_pgjobs"
        assert exception["mechanism"]["handled"] is False
        assert exception["stacktrace"]["frames"][-1]["vars"]
        assert "ZeroDivisionError" in death["extra"]["hint"]
        assert (death["contexts"]["job"]["attempt"], death["transaction"]) == (2, f"fail.{pool}")
        assert death["contexts"]["trace"]["trace_id"] == trace
        assert traced.count((f"fail.{pool}", trace, False)) == 2
        assert (f"serve.{pool}", trace, True) in traced
        # The log line, the message, the death and the receiver's message.
        assert len(of_job(f"pay.{pool}")) == 4
        assert '"vars"' not in json.dumps(of_job(f"pay.{pool}"))
    assert (len(of_job("chunked")), len(of_job("report"))) == (2, 0)
    everything = json.dumps(events).upper()
    assert [word for word in (IBAN[:12], IBAN[::-1], "CUSTOMER-A") if word in everything] == []
    assert IBAN not in json.dumps([sent(kind) for kind in ("transaction", "span", "log")])
    begun, ended = sent("check_in")
    assert (begun["status"], ended["status"]) == ("in_progress", "ok")
    assert begun["check_in_id"] == ended["check_in_id"]
    assert begun["monitor_slug"] == "daily-report"
    assert begun["monitor_config"]["schedule"] == {"type": "crontab", "value": "0 6 * * *"}
    assert begun["monitor_config"]["timezone"] == "Europe/Berlin"
    assert begun["monitor_config"]["max_runtime"] == 24 * 60 + 1


@pytest.mark.parametrize("is_integrated", [True, False])
def test_the_tags_of_an_async_job_do_not_reach_the_next(processes, sent, is_integrated):
    values = {"SENTRY": is_integrated, "ASYNC_THREADS": 1}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(values)
    customers = {"ann", "bob"}
    for customer in customers:
        factories.pending_job(job_name="greet", payload={"customer": customer})

    processes.worker(*ONE_AT_A_TIME, durations=LONG_LEASE)
    wait_until(lambda: len(sent("event")) == 2, "both jobs have sent their message")

    for event in sent("event"):
        assert customers.intersection(event["tags"]) == {event["message"]}


@pytest.mark.skipif(not sentry_sdk.VERSION.startswith("2."), reason="An option of version 2.")
def test_local_variables_stay_off(processes, sent):
    processes.environment["PGJOBS_TEST_SENTRY_OPTIONS"] = '{"include_local_variables": false}'
    factories.pending_job(job_name="fail.threads", payload={"value": 0}, max_attempts=1)

    processes.worker(*ONE_AT_A_TIME, durations=LONG_LEASE)
    wait_until(lambda: sent("event"), "the death is reported")

    assert '"vars"' not in json.dumps(sent("event")[0]["exception"])


def test_a_crash_and_an_abandoned_handler_are_reported(processes, sent):
    processes.environment["IBAN"] = IBAN
    for name in (names := ["chunk_hangs", "crash", "hang"]):
        factories.pending_job(job_name=name, max_attempts=1)

    processes.worker(durations={"TIMEOUT_GRACE": 2, **LONG_LEASE})

    def reported():
        return sorted(filter(None, (one.get("tags", {}).get("job.name") for one in sent("event"))))

    wait_until(lambda: reported() == names, "each death is one event")
    assert IBAN not in json.dumps([event.get("exception") for event in sent("event")])


@pytest.mark.parametrize("is_on", [True, False])
def test_a_death_by_a_lost_lease_is_one_event(processes, sent, is_on):
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps({"SENTRY": is_on})
    job = factories.running_job(max_attempts=1, lease_expired_by=timedelta(seconds=1))

    maintenance = processes.maintenance()
    processes.wait_for_status(job.id, "dead")
    maintenance.popen.terminate()
    maintenance.wait()

    (event,) = sent("event")
    # Without the integration, the logging integration still gets the error.
    assert ("logentry" in event) is not is_on


@pytest.mark.parametrize(
    ("pool", "still_encrypts"),
    [
        pytest.param("prefork", False, marks=pytest.mark.slow),
        pytest.param("threads", True, marks=pytest.mark.exhaustive),
        pytest.param(None, True, marks=pytest.mark.exhaustive, id="pgjobs_worker"),
    ],
)
def test_an_encrypted_celery_task_sends_no_arguments(processes, sent, pool, still_encrypts):
    pytest.importorskip("celery")
    module = "tests.sentry.celery_app"
    conf = {"CELERY_APP": f"{module}.app", "ENCRYPT": True}
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(conf)
    processes.environment["IBAN"] = IBAN
    code = f"import os; from {module} import pay; pay.delay(os.environ['IBAN'])"
    assert processes.start("shell", "-c", code).wait() == 0
    processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(conf | {"ENCRYPT": still_encrypts})

    if pool:
        command = ["-A", module, "worker", "--without-mingle", "-c1", "-lINFO", "--pool", pool]
        worker = processes.start(*command, module="celery", durations=LONG_LEASE)
    else:
        worker = processes.worker(*ONE_AT_A_TIME, "--queues=celery", durations=LONG_LEASE)
    processes.wait_until_empty()
    worker.popen.terminate()
    worker.wait()

    everything = json.dumps([sent(kind) for kind in ("event", "transaction", "span", "log")])
    assert '"type": "ValueError"' in everything
    assert IBAN not in everything
    assert '"message": "[Filtered]' in everything
