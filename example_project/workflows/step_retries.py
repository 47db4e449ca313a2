"""A retry policy for one step, with a fallback."""

from __future__ import annotations

from datetime import date, timedelta

from django_pgjobs import JobContext, job

from .services import ApiError, call_api


@job
def pay_salary(context: JobContext, *, employee_id: int, payday: date) -> None:
    """Pay by transfer on payday, or by check if the bank refuses five times."""
    context.sleep("until payday", payday)
    try:
        context.step(
            "transfer",
            lambda: call_api("transfer", employee_id),
            max_attempts=5,
            backoff=timedelta(hours=1),
        )
    except ApiError:
        context.step("check", lambda: call_api("mail check", employee_id))
    context.sleep("before payslip", timedelta(days=1))
    context.step("payslip", lambda: call_api("send payslip", employee_id))
