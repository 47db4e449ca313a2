"""Problems with dead jobs, and with *refused* jobs.

A worker refuses a job if it can't run it yet, for example because its code lacks the job's name or
a migration is pending. It then requeues the job. health.py reads both kinds of jobs, and these
functions word their problems.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from datetime import timedelta
from typing import Final

from ... import exceptions
from ...definitions.registry import registry
from ...handler.errors import http_status_in
from ...schema.mail_names import REFUSED_MAIL, UNCONFIRMED_MAIL, is_unknown_address
from ...states import EXPIRED_FINGERPRINT
from ...store.monitoring.errors import DEAD_EXAMINED, DeadJobs, RefusedJobs
from ...store.monitoring.stuck import Failures
from ...store.operations.administer import NO_ERROR
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..database.findings import format_number
from ..durations import duration
from ..errors import is_muted
from ..jobs.redrives import advise_on_address, warn_of_interruption, warn_of_order
from ..jobs.repairs import advice_on_recorded_failure
from .lateness import is_unknown_job
from .problems import Kind, Problem, Subject, build_problem, format_job_count, problem_key
from .remedies import Action, Remedy, remedy

#: In a deploy, jobs may wait this long for ``migrate`` before they are a problem.
_MIGRATE_WITHIN: Final = timedelta(minutes=1)

_POISON_PILL: Final = f"{exceptions.PoisonPill.__module__}.{exceptions.PoisonPill.__qualname__}"


def error_name(error_class: str | None, fingerprint: str | None = None) -> str:
    """Return the name of an exception class without its module, and what its fingerprint adds."""
    name = (error_class or _("unknown error")).rpartition(".")[2]
    if is_unknown_address(fingerprint):
        return _("%(error)s (unknown address)") % {"error": name}
    return f"{name} {http_status_in(fingerprint or '')}".rstrip()


def describe_release(release: str) -> str:
    """Return a sentence that names the release of a worker's code; empty if it is unknown."""
    if not release:
        return ""
    return _("Release: %(release)s.") % {"release": release}


def renamed_job_advice(name: str) -> Remedy:
    """Say what to do about waiting jobs with a name that no job has."""
    text = _(
        'If the job was renamed, declare it with `former_names=["%(name)s"]`, or move the '
        "waiting jobs: `manage.py pgjobs_move --job %(name)s --to-job NAME`"
    )
    if any(definition.is_foreign for definition in registry):
        text += ". " + _("For a Celery task, declare it under its old name instead.")
    return remedy(text, name=name).applied_by(Action.MOVE_JOBS, job=name)


def without_muted(dead: Collection[DeadJobs], muted: dict[str, int]) -> list[DeadJobs]:
    """Return the dead jobs whose errors aren't muted."""
    # A mute counts all expired events of a job together, whatever their errors, so add them up.
    totals: Counter[tuple[str, str | None]] = Counter()
    for jobs in dead:
        totals[jobs.job_name, jobs.fingerprint] += jobs.jobs
    return [
        jobs
        for jobs in dead
        if not is_muted(jobs.fingerprint, totals[jobs.job_name, jobs.fingerprint], muted)
    ]


def key_with_error_class(jobs: DeadJobs) -> str:
    """Return a key that separates these dead jobs from others with the same fingerprint."""
    return problem_key("error", jobs.job_name, jobs.fingerprint, jobs.error_class)


def format_status_option(failures: Failures) -> str:
    """Return the value of ``--status`` that selects failing jobs."""
    counts = {"retrying": failures.jobs - failures.in_steps, "snoozed": failures.in_steps}
    return ",".join(status for status, jobs in counts.items() if jobs)


def dead_jobs_problem(jobs: DeadJobs, latest: Failures | None = None) -> Problem:
    """Report the dead jobs of one name and error. ``latest`` has its recent failed attempts."""
    text = ngettext(
        "%(jobs)s %(name)s job is dead: %(error)s.",
        "%(jobs)s %(name)s jobs are dead: %(error)s.",
        jobs.jobs,
    )
    count = format_job_count(jobs.jobs, has_more=jobs.has_more)
    error = error_name(jobs.error_class, jobs.fingerprint)
    key = problem_key("error", jobs.job_name, jobs.fingerprint or "")
    advice = _advice_on_dead_jobs(jobs)
    is_bad_address = is_unknown_address(jobs.fingerprint)
    # A redrive can't help a wrong email address, or the ``repeating`` jobs, which would only raise
    # a step's stored error again.
    is_final = is_bad_address or jobs.repeating == jobs.jobs
    sentences: list[str | Remedy] = []
    if jobs.jobs > 1 and duration(jobs.last_age) != duration(jobs.first_age):
        time = duration(jobs.last_age)
        sentences.append(_("The latest one died %(time)s ago.") % {"time": time})
    if latest:
        sentences.append(describe_release(latest.release))
    if jobs.error_class == _POISON_PILL:
        sentences.append(_explain_poison_pill())
    sentences.append(advice)
    may_redrive_in_group = jobs.is_grouped and jobs.is_redrivable and not is_bad_address
    sentences.append(warn_of_order(is_grouped=may_redrive_in_group))
    if latest and latest.jobs:
        # Other jobs have the same error, and are still retrying.
        retry = _(
            "To retry the rest: `manage.py pgjobs_reschedule --job %(name)s --status %(status)s`"
        )
        sentences.append(remedy(retry, name=jobs.job_name, status=format_status_option(latest)))
    return build_problem(
        text % {"jobs": count, "name": jobs.job_name, "error": error},
        *sentences,
        kind=Kind.DEAD_JOBS,
        # Expired outbox events all have one fingerprint, but get a problem for each last error.
        # ``is_further_cause`` marks all but the first of those, which need keys of their own.
        key=key_with_error_class(jobs) if jobs.is_further_cause else key,
        message=latest.message if latest else "",
        subject=Subject.DEAD_JOBS,
        name=jobs.fingerprint or "",
        is_error=not is_bad_address,
        is_final=is_final,
        tenants=jobs.tenants,
        has_more=jobs.has_more,
        age=jobs.first_age,
        size=jobs.jobs,
        last_age=jobs.last_age,
        job_name=jobs.job_name,
        advice=str(advice) if jobs.is_redrivable and not is_final else "",
        error_classes=_list_error_classes(jobs),
    )


def _explain_poison_pill() -> str:
    return _(
        "A poison pill is a job whose process crashed three times while running it, the last time "
        "with no other job. The usual cause is that it needs more memory than the worker may use."
    )


def _list_error_classes(jobs: DeadJobs) -> str:
    """Return the filter value that selects these expired outbox events by their last error."""
    if jobs.fingerprint != EXPIRED_FINGERPRINT:
        return ""
    classes = [jobs.error_class] if jobs.error_class else []
    if not jobs.is_further_cause:
        classes.append(NO_ERROR)
    return ",".join(classes)


def unchecked_dead_jobs_problem() -> Problem:
    """Warn that customers' dead webhooks are so many that they may hide other dead jobs."""
    text = _("At least %(jobs)s jobs have died in the last day, too many to check them all.")
    advice = _(
        "Most are webhooks to customers. Retry or delete those, so that they hide no others."
    )
    return build_problem(
        text % {"jobs": format_number(DEAD_EXAMINED)},
        remedy(advice),
        kind=Kind.DEAD_JOBS,
        key=problem_key(Kind.DEAD_JOBS, "unchecked"),
        subject=Subject.DEAD_JOBS,
    )


def _advice_on_dead_jobs(jobs: DeadJobs) -> Remedy:
    """Say whether to redrive the dead jobs, and what to check first."""
    if is_unknown_address(jobs.fingerprint):
        mute = _("To hear less of mistyped addresses, mute this error in the admin.")
        return remedy(f"{advise_on_address()} {mute}")
    if not jobs.is_redrivable:
        text = _(
            "A retry would run nothing: the arguments were erased, or a duplicate has "
            "completed. To dismiss this problem, delete the dead jobs."
        )
        return remedy(text)
    if (jobs.fingerprint or "").startswith(UNCONFIRMED_MAIL):
        text = _(
            "The provider got this mail three times without confirming it. Check in its log "
            "that none arrived before you retry."
        )
        return remedy(text)
    if jobs.repeating == jobs.jobs:
        return advice_on_recorded_failure(jobs.repeating_id)
    text = ngettext(
        "Fix the cause, then retry the job.", "Fix the cause, then retry the jobs.", jobs.jobs
    )
    if (jobs.fingerprint or "").startswith(REFUSED_MAIL):
        text = _("The mail provider may be refusing all email.") + " " + text
    if jobs.repeating:
        text += " " + _(
            "Some would only repeat a step's recorded failure, so retry those from a step: "
            "`manage.py pgjobs_why %(id)d`."
        )
    if jobs.repeats_call:
        text += " " + _(
            "A retry calls a step again that may already have done its work. Check that first."
        )
    return remedy(
        f"{text} {warn_of_interruption(jobs.error_class)}".rstrip(), id=jobs.repeating_id
    )


def problems_of_refused_jobs(refused: Sequence[RefusedJobs]) -> Iterator[Problem]:
    """Yield a problem for each name whose jobs the workers requeue instead of running them."""
    pending = exceptions.MigrationPending.__name__
    unmigrated = [jobs for jobs in refused if error_name(jobs.error_class) == pending]
    yield from (unrunnable_jobs_problem(jobs) for jobs in refused if jobs not in unmigrated)
    if any(jobs.age > _MIGRATE_WITHIN for jobs in unmigrated):
        yield _unapplied_migration(unmigrated)
        yield from map(_unmigrated_jobs, unmigrated)


def _unapplied_migration(waiting: Sequence[RefusedJobs]) -> Problem:
    total = sum(jobs.jobs for jobs in waiting)
    text = ngettext(
        "%(jobs)s job is waiting for a migration.",
        "%(jobs)s jobs are waiting for a migration.",
        total,
    )
    return build_problem(
        text % {"jobs": format_job_count(total, has_more=waiting[0].has_more)},
        # Keep only the first line: the handler's error follows, and may quote the job's arguments.
        _first_line(waiting[0].reason),
        remedy(
            _(
                "Run `manage.py migrate` if you haven't yet. The jobs then continue within "
                "ten minutes."
            )
        ),
        kind=Kind.UNAPPLIED_MIGRATION,
        is_error=True,
        age=max(jobs.age for jobs in waiting),
        size=total,
    )


def _first_line(reason: str) -> str:
    line = reason.partition("\n")[0]
    return line if not line or line.endswith((".", "?", "!")) else f"{line}."


def _unmigrated_jobs(jobs: RefusedJobs) -> Problem:
    return Problem(
        _("Jobs named %(name)s can't run.") % {"name": jobs.job_name},
        kind=Kind.UNAPPLIED_MIGRATION,
        key=problem_key("job", jobs.job_name),
        cause=Kind.UNAPPLIED_MIGRATION,
        # Its cause counts the jobs.
        size=0,
        is_error=True,
        tenants=len(jobs.tenants),
    )


def advice_on_refusal(error_class: str | None) -> Remedy | None:
    """Say how to fix jobs that workers requeue, unless deploying their code is the fix."""
    text = {
        exceptions.InvalidPayload.__name__: _(
            "If the job's arguments have changed, raise its `payload_version` and convert "
            "the stored arguments with `upcast`. If the workers run older code, restart them. "
            "The jobs then continue within ten minutes."
        ),
        exceptions.EncryptionKeyMissing.__name__: _(
            "Give the workers the `SECRET_KEY` or the `ENCRYPTION_KEYS` of the process that "
            "enqueued the jobs."
        ),
        exceptions.StorageUnavailable.__name__: _(
            "Fix the storage for large arguments. The jobs will then continue automatically."
        ),
    }.get(error_name(error_class))
    return None if text is None else remedy(text)


def _advice_on_missing_code(jobs: RefusedJobs) -> Iterator[Remedy]:
    yield remedy(
        _("Deploy the code that defines this job to the workers, or cancel unneeded jobs.")
    )
    if is_unknown_job(jobs.error_class):
        yield renamed_job_advice(jobs.job_name)
    else:
        move = remedy(_("Or move the jobs to a queue whose workers can run them."))
        yield move.applied_by(Action.MOVE_JOBS, job=jobs.job_name)


def unrunnable_jobs_problem(jobs: RefusedJobs) -> Problem:
    advice = advice_on_refusal(jobs.error_class)
    text = ngettext(
        "%(jobs)s %(name)s job is waiting for a worker that can run it.",
        "%(jobs)s %(name)s jobs are waiting for a worker that can run them.",
        jobs.jobs,
    )
    return build_problem(
        text
        % {"jobs": format_job_count(jobs.jobs, has_more=jobs.has_more), "name": jobs.job_name},
        # Keep only the first line: for an unknown name, the rest lists every name that is known.
        _first_line(jobs.reason),
        *([advice] if advice else _advice_on_missing_code(jobs)),
        kind=Kind.UNKNOWN_JOB,
        key=problem_key("job", jobs.job_name),
        subject=Subject.REFUSED_JOBS if advice else Subject.JOB,
        name=jobs.job_name,
        is_error=True,
        tenants=jobs.tenants,
        has_more=jobs.has_more,
        age=jobs.age,
        size=jobs.jobs,
    )
