"""Bad days of work that is cancelled and started again."""

from __future__ import annotations

import pytest

from tests.incidents.judge import play

pytestmark = pytest.mark.exhaustive

MODULE = "tests.incidents.shop.unique_jobs"
IMPORTS = f"from {MODULE} import *; "


@play(JOB_MODULES=[MODULE])
def test_a_cancelled_export_is_started_again(day):
    day.expect("export_project", ["write export 7"])
    day.provider.hold("read page 0")
    day.run(IMPORTS + "export_project.enqueue(project_id=7)")
    day.wait_for("read page 0")

    day.run(IMPORTS + "operations.cancel([1]); export_project.enqueue(project_id=7)")
    day.lingers()
    day.provider.recover()
    day.jobs_end()


@play(JOB_MODULES=[MODULE])
def test_a_cancelled_charge_goes_through(day):
    day.expect("charge_order", ["charge 1"])
    day.provider.hold("charge 1")
    day.run(IMPORTS + "Order.objects.create(); charge_unpaid_orders()")
    day.wait_for("charge 1")

    day.run(IMPORTS + "operations.cancel([1]); charge_unpaid_orders()")
    day.provider.recover()
    day.jobs_end()


def restart_export(day, page):
    """The storage is slow to answer the hook, so a new export could overtake it."""
    day.expect("export_orders", ["orders.csv"])
    day.provider.hold("read the orders", "connect to the storage")
    day.customer_presses("Start", on=page)
    day.wait_for("read the orders")

    day.customer_presses("Cancel", on=page)
    day.customer_presses("Start", on=page)
    day.lingers()
    day.provider.answer("read the orders")
    day.lingers()
    day.provider.recover()
    day.jobs_end()

    day.follow_advice("export_orders")
    day.jobs_end()
    day.customer_expects("Download orders.csv", on=page, job="export_orders")


@play(JOB_MODULES=[MODULE])
def test_a_restarted_export_outlasts_the_cleanup_hook(day):
    restart_export(day, "/export/attentive/")


@play(JOB_MODULES=[MODULE])
def test_a_restarted_export_is_finished_by_the_old_job(day):
    """If the result were discarded, the hook would delete the file."""
    restart_export(day, "/export/oblivious/")


@pytest.mark.parametrize("charge", ["running", "waiting"])
@play(JOB_MODULES=[MODULE])
def test_a_restarted_order_is_charged_and_shipped_once(day, charge):
    day.expect("charge_order", ["charge 1"])
    day.expect("ship_order", ["ship 1"])
    day.provider.hold("charge 1")
    if charge == "waiting":
        day.run("operations.pause('default')")
    day.customer_presses("Start", on="/order/")
    if charge == "running":
        day.wait_for("charge 1")

    day.customer_presses("Cancel", on="/order/")
    day.customer_presses("Start", on="/order/")
    day.run("operations.resume('default')")
    day.provider.recover()
    day.jobs_end()

    # The charge counts, so the operator doesn't have to enqueue the shipment again.
    problem = day.problem("ship_order")
    assert not (problem and "is still needed" in problem.text) or day.provider.count("ship 1")
    day.follow_advice("ship_order")
    day.jobs_end()
    day.customer_expects("Your order is shipped", on="/order/", job="ship_order")


@play(JOB_MODULES=[MODULE])
def test_a_cancelled_batch_stays_cancelled(day):
    """A part of the wrong file that the advice brings back is imported twice."""
    day.expect("import_part", [f"part {number}" for number in range(5)])
    day.expect("report_import", ["report the import"])
    day.run("operations.pause('default')")
    day.customer_presses("Start", on="/upload/")
    day.customer_presses("Cancel", on="/upload/")
    day.run("operations.resume('default')")
    day.jobs_end()

    day.follow_advice("report_import")
    day.jobs_end()
    day.customer_expects("0 parts imported", on="/upload/", job="import_part")

    day.customer_presses("Start", on="/upload/")
    day.jobs_end()
    day.customer_expects("5 parts imported", on="/upload/", job="import_part")
