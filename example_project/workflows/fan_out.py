"""Fan-out and fan-in: child jobs that run in parallel."""

from __future__ import annotations

from django_pgjobs import JobContext, enqueue_batch, job

from .services import call_api


@job
def pay_employee(*, employee_id: int) -> int:
    """Pay one employee, and return the amount."""
    return int(call_api("transfer", employee_id))


@job
def run_payroll(context: JobContext, *, employee_ids: list[int]) -> None:
    """Pay everyone and report the total. ``cancel(children=True)`` stops the payments too."""

    def start() -> int:
        return enqueue_batch([pay_employee.prepare(employee_id=pk) for pk in employee_ids]).id

    batch_id = context.step("start", start, atomic=True)
    children = context.wait_for_batch("paid", batch_id)
    total = sum(child.result for child in children if child.has_result)
    context.step("report", lambda: call_api("report total", total))
