"""Reading a workflow's state, for a status page and for a failure hook."""

from __future__ import annotations

from typing import Any

from django_pgjobs import JobContext, get_job, job

from .services import call_api


@job
def undo_onboarding(context: JobContext, *, employee_id: int) -> None:
    """Close the account of a dead or cancelled onboarding, if it got that far."""
    account = get_job(context.parents[0].id).steps().get("account")
    if account and account.status == "finished":
        call_api("close account", employee_id, account.result)


@job(on_failure=undo_onboarding)
def onboard(context: JobContext, *, employee_id: int) -> None:
    """Open an account, and order a laptop once the contract is signed."""
    context.step("account", lambda: call_api("open account", employee_id))
    context.receive("contract")
    context.step("laptop", lambda: call_api("order laptop", employee_id))


def read_status(job_id: int) -> dict[str, Any]:
    """Return what a workflow has done, and what it is waiting for."""
    workflow = get_job(job_id)
    wait = workflow.current_wait()
    return {
        "done": [name for name, step in workflow.steps().items() if step.status == "finished"],
        "waiting_for": wait.name if wait else None,
    }
