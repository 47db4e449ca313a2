"""Human approval, with a reminder and an escalation."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import JobContext, job

from .services import call_api


@job
def approve_expense(context: JobContext, *, expense_id: int) -> None:
    """Reimburse an expense if someone approves it within a week."""
    context.step("ask", lambda: call_api("ask manager", expense_id))
    answer = context.receive("asked", on="decision", timeout=timedelta(days=2))
    if not answer.arrived:
        context.step("remind", lambda: call_api("remind manager", expense_id))
        answer = context.receive("reminded", on="decision", timeout=timedelta(days=2))
    if not answer.arrived:
        context.step("escalate", lambda: call_api("ask director", expense_id))
        answer = context.receive("decision", timeout=timedelta(days=3))
    if answer.value == "yes":
        context.step("pay", lambda: call_api("reimburse", expense_id))
