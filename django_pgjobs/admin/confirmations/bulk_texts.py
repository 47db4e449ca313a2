"""What the confirmation page of each bulk action says: its button, its effects, its warnings."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from django.db.models import Q, QuerySet
from django.utils import timezone
from django.utils.text import Truncator

from ...conf import get_settings
from ...models import CompletedJob, JobAttempt
from ...monitoring.database.findings import format_number
from ...monitoring.durations import duration
from ...monitoring.jobs.obstacles import attempts_of
from ...operations.actions.forecasts import CANCELLED_AGAIN
from ...operations.bulk import Preview
from ...states import JobStatus
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..overview.hosts import claiming_workers

#: The cause of a failure this recent is probably not fixed yet.
_RECENT: Final = timedelta(minutes=15)


def button_text(action: str, jobs: int) -> str:
    """Return the label of the submit button, such as "Retry 143 jobs"."""
    labels = {
        "cancel": ngettext("Cancel %(count)s job", "Cancel %(count)s jobs", jobs),
        "redrive": ngettext("Retry %(count)s job", "Retry %(count)s jobs", jobs),
        "reschedule": ngettext("Reschedule %(count)s job", "Reschedule %(count)s jobs", jobs),
        "replay": ngettext("Replay %(count)s workflow", "Replay %(count)s workflows", jobs),
        "move": ngettext("Move %(count)s job", "Move %(count)s jobs", jobs),
        "purge": ngettext("Delete %(count)s job", "Delete %(count)s jobs", jobs),
    }
    return labels[action] % {"count": format_number(jobs)}


def explain_cancel(preview: Preview) -> str:
    """Describe the effects of cancelling the matching jobs."""
    # For unfinished jobs, a preview's ``exceptions`` is the number of those that are running.
    not_running = max(0, preview.affected - preview.exceptions)
    running = preview.exceptions
    immediate = ngettext(
        "%(count)s job is not running and will be cancelled immediately.",
        "%(count)s jobs are not running and will be cancelled immediately.",
        not_running,
    )
    requested = ngettext(
        "%(count)s job is running. It will be asked to stop, but may still finish.",
        "%(count)s jobs are running. They will be asked to stop, but may still finish.",
        running,
    )
    return _explain(preview, (not_running, immediate), (running, requested))


def explain_redrive(preview: Preview) -> str:
    """Describe the effects of redriving the matching jobs."""
    effect = _("Each job will run again with a full set of attempts.")
    if preview.notes[CANCELLED_AGAIN]:
        # Some of the jobs would be cancelled again instead of running, so leave that sentence out.
        return _explain(preview)
    return _explain(preview, (preview.affected, effect))


def explain_reschedule(preview: Preview) -> str:
    """Describe the effects of rescheduling the matching jobs."""
    effect = _("The jobs will be due at the time below, which replaces any retry backoff.")
    effect += " " + _("A job that would expire before then is skipped.")
    return _explain(preview, (preview.affected, effect))


def explain_replay(preview: Preview) -> str:
    """Describe the effects of replaying the matching workflows."""
    effect = _(
        "Each handler is replayed now, without running its finished steps again. A wait that is "
        "still in its code keeps its deadline."
    )
    return _explain(preview, (preview.affected, effect))


def explain_move(preview: Preview) -> str:
    """Describe the effects of moving the matching jobs."""
    effect = _("The jobs keep their ids, arguments, start times and dependencies.")
    effect += " " + _("A job whose arguments, key or shard don't fit the destination is skipped.")
    return _explain(preview, (preview.affected, effect))


def explain_purge(preview: Preview) -> str:
    """Describe the effects of deleting the matching jobs."""
    return _explain(preview, (preview.affected, _("The jobs and their attempts will be deleted.")))


def warn_of_purge(samples: Sequence[object]) -> tuple[str, str]:
    """Return the warning about deleting jobs, and its detail."""
    return _("This cannot be undone."), _("The job ids stay in the audit log.")


def warn_of_redrive(samples: Sequence[CompletedJob]) -> tuple[str, str] | None:
    """Return a warning and its detail if the sample jobs are likely to fail again."""
    dead = [job for job in samples if job.status == JobStatus.DEAD]
    detail = _("They may fail again with the same error.")
    if release := _failing_release_in_use(dead):
        text = (
            _("Nothing has been deployed since they failed: the release is still %(release)s.")
            if release == get_settings().current_release
            else _("A worker is still running the release on which they failed: %(release)s.")
        )
        return text % {"release": Truncator(release).chars(13)}, detail
    if not dead:
        return None
    if get_settings().current_release:
        failed_on_a_release = _last_attempts(dead).exclude(release="").count()
        if failed_on_a_release == len(dead):
            # They all failed on releases that have since been replaced.
            return None
    if (age := timezone.now() - max(job.completed_at for job in dead)) < _RECENT:
        return _("One of them failed only %(time)s ago.") % {"time": duration(age)}, detail
    return None


def _last_attempts(dead: list[CompletedJob]) -> QuerySet[JobAttempt]:
    is_last = Q(*(Q(job_id=job.pk, claim=job.claims) for job in dead), _connector=Q.OR)
    return attempts_of(dead).filter(is_last)


def _failing_release_in_use(dead: list[CompletedJob]) -> str | None:
    """Return a release on which one of the jobs died and that this process or a worker runs."""
    worker_releases = claiming_workers().values("release")
    is_in_use = Q(release=get_settings().current_release) | Q(release__in=worker_releases)
    attempts = _last_attempts(dead).filter(is_in_use).exclude(release="")
    release: str | None = attempts.order_by("release").values_list("release", flat=True).first()
    return release


def _explain(preview: Preview, *effects: tuple[int, str]) -> str:
    """Join ``effects`` into a paragraph, and add which jobs will be skipped.

    Each effect is a number of jobs and a sentence, in which ``%(count)s`` stands for that number.
    A sentence whose number is 0 is left out.
    """
    tenants = ngettext(
        "This affects %(count)s tenant.", "This affects %(count)s tenants.", preview.tenants
    )
    sentences = [*effects, (preview.tenants, tenants)]
    for reason, jobs in preview.skipped.items():
        text = ngettext("%(count)s job will be skipped:", "%(count)s jobs will be skipped:", jobs)
        sentences.append((jobs, text + " " + _(reason)))
    for note, jobs in preview.notes.items():
        text = ngettext("Note on %(count)s job:", "Note on each of %(count)s jobs:", jobs)
        # Keep the placeholder for the last line, and add "+" if not every job was checked.
        count = "%(count)s" if preview.is_checked and preview.is_complete else "%(count)s+"
        sentences.append((jobs, text % {"count": count} + " " + _(note)))
    if not preview.is_checked:
        sentences.append((1, _("There was no time to check every job, so more may be skipped.")))
    return " ".join(text % {"count": format_number(count)} for count, text in sentences if count)
