"""The example workflows do what they say, and the guide shows their code."""

from __future__ import annotations

import re
import sys
from datetime import UTC, date, datetime, timedelta
from importlib import import_module
from pathlib import Path

import pytest
import time_machine

from django_pgjobs import get_job, operations
from django_pgjobs.testing import advance, run_jobs
from example_project import workflows
from example_project.workflows import services
from example_project.workflows.services import ApiError, calls, responses
from tests.docs.blocks import DOCS, blocks_of

GUIDE = DOCS / "guide" / "durable-steps.md"
NOW = datetime(2031, 3, 1, 12, tzinfo=UTC)


@pytest.fixture
def load(db, declare):
    """Return a function that imports an example, whose jobs are declared only for this test."""
    calls.clear()
    responses.clear()

    def load(name):
        sys.modules.pop(f"{workflows.__name__}.{name}", None)
        return import_module(f"{workflows.__name__}.{name}")

    return load


def run(*pauses):
    """Run the due jobs now and after each pause. Return the endpoints called so far."""
    run_jobs(raise_errors=False, replay_steps=True)
    for pause in pauses:
        advance(pause)
        run_jobs(raise_errors=False, replay_steps=True)
    return [endpoint for endpoint, *_ in calls]


def status_of(workflow):
    return get_job(workflow.id).status


def test_the_saga_outlasts_a_passing_error(load):
    responses["book flight"] = [ApiError()]
    trip = load("saga").book_trip.enqueue(trip_id=7)

    assert run("1h") == ["book hotel", "book flight", "book flight"]
    assert status_of(trip) == "completed"


def test_the_saga_never_books_the_flight_once_it_has_begun_to_compensate(load):
    responses.update(
        {"book hotel": ["H1"], "book flight": [ApiError()] * 3, "cancel hotel": [ApiError()]}
    )
    trip = load("saga").book_trip.enqueue(trip_id=7)

    run("1h", "1h", "1h")
    assert status_of(trip) == "dead"
    operations.redrive(trip.id)
    run("1h")

    assert calls == [("book hotel", 7), *[("book flight", 7)] * 3, *[("cancel hotel", "H1")] * 2]
    assert status_of(trip) == "dead"


@pytest.mark.slow
@pytest.mark.parametrize(("refusals", "fallback"), [(4, []), (5, ["mail check"])])
def test_a_salary_is_paid_in_one_way_on_payday(load, refusals, fallback):
    responses["transfer"] = [ApiError()] * refusals
    with time_machine.travel(NOW) as clock:
        load("step_retries").pay_salary.enqueue(employee_id=7, payday=date(2031, 3, 28))
        assert run() == []
        clock.shift(timedelta(days=27))

        assert run("59m") == ["transfer"]
        assert run(*["1h"] * 4, "1d") == [*["transfer"] * 5, *fallback, "send payslip"]


@pytest.mark.parametrize("timeouts", [0, 1, 2])
@pytest.mark.parametrize(("first", "second"), [("yes", "no"), ("no", "yes")])
def test_the_first_decision_counts_at_every_stage_of_the_approval(load, timeouts, first, second):
    expense = load("approval").approve_expense.enqueue(expense_id=7)
    asked = ["ask manager", "remind manager", "ask director"][: timeouts + 1]
    assert run(*["2d"] * timeouts) == asked

    assert expense.send("decision", first)
    assert not expense.send("decision", second)

    assert run() == ([*asked, "reimburse"] if first == "yes" else asked)
    assert status_of(expense) == "completed"


def test_an_approval_after_the_last_timeout_is_refused(load):
    expense = load("approval").approve_expense.enqueue(expense_id=7)
    run("2d", "2d")
    advance("3d")

    assert not expense.send("decision", "yes")
    assert "reimburse" not in run()
    assert status_of(expense) == "completed"


@pytest.mark.parametrize("has_started", [False, True])
def test_a_redelivered_webhook_ships_once(load, has_started):
    webhook = load("webhook")
    webhook.fulfill_order.enqueue(order_id=7)
    if has_started:
        run()

    assert not webhook.handle_payment(8, "P0")
    assert webhook.handle_payment(7, "P1")
    assert not webhook.handle_payment(7, "P1")
    run()
    assert not webhook.handle_payment(7, "P1")
    run()

    assert calls == [("request payment", 7), ("ship", 7, "P1")]


def test_an_unpaid_order_releases_its_stock(load):
    load("webhook").fulfill_order.enqueue(order_id=7)

    assert run("14d") == ["request payment", "release stock"]


@pytest.mark.parametrize("month", [1, 3])
def test_a_subscription_can_be_cancelled_in_any_month(load, month):
    subscribe = load("subscription").subscribe
    subscribe.enqueue(customer_id=7, months=12)
    run(*["30d"] * (month - 1))

    assert subscribe.find(customer_id=7).send("cancel")

    assert run() == [*["charge"] * month, "say goodbye"]


def test_the_agent_reads_each_comment_once_and_in_order(load):
    responses.update(draft=["v1"], revise=["v2", "v3"])
    article = load("agent").write_article.enqueue(topic="owls")
    assert article.send("feedback", "shorter", key=1)
    run()

    assert not article.send("feedback", "shorter", key=1)
    assert article.send("feedback", "funnier", key=2)
    assert article.send("publish")
    run()

    assert calls == [
        ("draft", "owls"),
        ("revise", "v1", "shorter"),
        ("revise", "v2", "funnier"),
        ("publish", "v3"),
    ]


def test_polling_uses_no_attempts(load):
    responses.update({"start export": ["E1"], "get export": [None, None, "/e1.csv"]})
    load("polling").export_report.using(max_attempts=1).enqueue(report_id=7)

    run("1m", "1m")

    assert calls == [("start export", 7), *[("get export", "E1")] * 3, ("mail link", "/e1.csv")]


@pytest.mark.parametrize("events", [["signed", "withdrawn"], ["withdrawn", "signed"], []])
def test_the_first_event_closes_an_offer(load, events):
    with time_machine.travel(NOW) as clock:
        make_offer = load("first_event").make_offer
        offer = make_offer.enqueue(offer_id=7, valid_until=NOW + timedelta(days=5))
        run()
        for event in events:
            offer.send(event)
        clock.shift(timedelta(days=6))
        run()

    assert calls == [("send offer", 7), ("close offer", 7, events[0] if events else "expired")]


def test_the_payroll_reports_after_its_last_payment(load):
    responses["transfer"] = [100, ApiError(), 20, 3]
    load("fan_out").run_payroll.enqueue(employee_ids=[1, 2, 3])

    assert run() == ["transfer"] * 3
    run("1h")

    assert calls[3:] == [("transfer", 2), ("report total", 123)]


def test_cancelling_the_payroll_stops_its_payments(load):
    responses["transfer"] = [100, ApiError(), 20]
    payroll = load("fan_out").run_payroll.enqueue(employee_ids=[1, 2])
    run()

    payroll.cancel(children=True)

    assert run("1h") == ["transfer"] * 2


def test_the_status_follows_the_workflow(load):
    status = load("status")
    onboarding = status.onboard.enqueue(employee_id=7)
    run()
    assert status.read_status(onboarding.id) == {"done": ["account"], "waiting_for": "contract"}

    onboarding.send("contract")
    run()

    done = ["account", "contract", "laptop"]
    assert status.read_status(onboarding.id) == {"done": done, "waiting_for": None}


@pytest.mark.parametrize(
    ("account", "undone"), [("A1", [("close account", 7, "A1")]), (ApiError(), [])]
)
def test_the_failure_hook_undoes_only_finished_steps(load, account, undone):
    responses["open account"] = [account]
    onboarding = load("status").onboard.enqueue(employee_id=7)
    run()

    onboarding.cancel()
    run_jobs()

    assert calls == [("open account", 7), *undone]


def test_the_guide_shows_the_code_of_the_examples():
    shown = [block for block in blocks_of(GUIDE) if block.caption.startswith("example_project/")]

    assert {Path(block.caption).stem for block in shown} == {"saga", "approval", "webhook"}
    for block in shown:
        source = (DOCS.parent / block.caption).read_text(encoding="utf-8")
        assert block.code == f"# {block.caption}\n{source[source.index('@job') :]}"


def test_the_reference_lists_every_example():
    files = {path.name for path in Path(services.__file__).parent.glob("*.py")}

    text = (GUIDE.parents[1] / "reference" / "steps.md").read_text(encoding="utf-8")
    listed = re.findall(r"^\| `(\w+\.py)` \|", text, re.MULTILINE)

    assert set(listed) == files - {"__init__.py", "services.py"}


def test_the_test_in_the_guide_passes(load):
    (block,) = [block for block in blocks_of(GUIDE) if "run_jobs()" in block.code]

    exec(block.code, dict(vars(load("approval"))))  # noqa: S102 - our own page

    assert calls == [("ask manager", 7), ("remind manager", 7), ("reimburse", 7)]
