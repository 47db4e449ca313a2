"""Headline of a job's page: what comes next, in a sentence, and what is known about it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from ...definitions.attempts.progress import progress_of
from ...definitions.registry import registry
from ...observability.durations import duration
from ...states import JobStatus
from ...store.monitoring.jobs import UsualTime
from ..common.columns import local_time
from .columns import progress_text


@dataclass(frozen=True, slots=True)
class Headline:
    """A headline: ``text`` says what comes next, ``details`` are further sentences."""

    text: str
    details: list[str]


def headline_of(
    job: Any,
    attempts: Sequence[Any],
    usual: UsualTime | None,
    reasons: Sequence[str],
    *,
    shows_payloads: bool,
) -> Headline:
    """Return the headline of a job.

    Args:
        job: unfinished or finished.
        attempts: that did not succeed, oldest first.
        usual: how long jobs of its name take.
        reasons: why it does not run, or may only seem to.
        shows_payloads: with what the handler has reported in words.
    """
    now = datetime.now(job.created_at.tzinfo)
    match job.status:
        case JobStatus.RUNNING:
            headline = _running(job, usual, now, shows_payloads=shows_payloads)
            headline.details[:0] = reasons
        case JobStatus.FAILED:
            headline = _failed(job, attempts, now)
        case JobStatus.SCHEDULED | JobStatus.RETRYABLE:
            text = _("Starts in %(time)s.") % {"time": duration(job.scheduled_at - now)}
            headline = Headline(text, [_at(job.scheduled_at)])
        case JobStatus.PENDING | JobStatus.BLOCKED:
            known = {"state": job.get_status_display().capitalize(), "time": _since(job, now)}
            headline = Headline(_("%(state)s for %(time)s.") % known, list(reasons[:1]))
        case JobStatus.DEAD:
            headline = _dead(job, now)
        case __:
            headline = _ended(job, usual, now)
    return headline


def _running(
    job: Any, usual: UsualTime | None, now: datetime, *, shows_payloads: bool
) -> Headline:
    time = now - job.locked_at
    progress = progress_of(job.progress)
    text = _("Runs for %(time)s.") % {"time": duration(time)}
    if progress and progress.percent is not None:
        known = {"time": duration(time), "percent": progress.percent}
        text = _("Runs for %(time)s: %(percent)d %%.") % known
        if 0 < progress.percent < 100:  # noqa: PLR2004
            left = time * (100 - progress.percent) / progress.percent
            known |= {"left": duration(left)}
            text = _("Runs for %(time)s: %(percent)d %%, about %(left)s left.") % known
    details = [_("Its worker has been asked to stop it.")] if job.cancel_requested else []
    details += [f"{progress_text(job, shows_payloads=shows_payloads)}."] if progress else []
    return Headline(text, [*details, *_usually(usual), *_timeout(job)])


def _failed(job: Any, attempts: Sequence[Any], now: datetime) -> Headline:
    text = ngettext(
        "Failed once of %(most)d times, and runs again in %(time)s.",
        "Failed %(attempt)d times of %(most)d, and runs again in %(time)s.",
        job.attempt,
    ) % {
        "attempt": job.attempt,
        "most": job.max_attempts,
        "time": duration(max(timedelta(0), job.scheduled_at - now)),
    }
    details = [_at(job.scheduled_at)]
    if attempts:
        details.append(
            _("Failed %(first)s ago for the first time, %(last)s ago for the last.")
            % {
                "first": duration(now - attempts[0].finished_at),
                "last": duration(now - attempts[-1].finished_at),
            }
        )
    return Headline(text, details)


def _dead(job: Any, now: datetime) -> Headline:
    known = {
        "time": duration(now - job.completed_at),
        "attempt": job.attempt,
        "most": job.max_attempts,
    }
    if job.attempt < job.max_attempts:
        text = _("Dead for %(time)s, after attempt %(attempt)d of %(most)d.")
    else:
        text = ngettext(
            "Dead for %(time)s: its only attempt failed.",
            "Dead for %(time)s: all %(most)d attempts failed.",
            job.max_attempts,
        )
    return Headline(text % known, [_("It does not run again by itself.")])


def _ended(job: Any, usual: UsualTime | None, now: datetime) -> Headline:
    known = {"ago": duration(now - job.completed_at), "time": _took(job)}
    if job.status == JobStatus.CANCELLED:
        return Headline(_("Cancelled %(ago)s ago.") % known, [_at(job.completed_at)])
    text = _("Completed %(ago)s ago, in %(time)s.") % known
    return Headline(text, [_at(job.completed_at), *_usually(usual)])


def _usually(usual: UsualTime | None) -> list[str]:
    if usual is None:
        return []
    if usual.jobs == 1:
        return [_("The last one took %(time)s.") % {"time": duration(usual.longest)}]
    return [
        _("Half of the last %(jobs)s took up to %(median)s, and the longest %(longest)s.")
        % {
            "jobs": number_format(usual.jobs, force_grouping=True),
            "median": duration(usual.median),
            "longest": duration(usual.longest),
        }
    ]


def _timeout(job: Any) -> list[str]:
    definition = registry.find(job.job_name)
    if definition is None or definition.timeout is None:
        return []
    end = local_time(job.locked_at + definition.timeout)
    return [_("Its timeout would end it at %(time)s.") % {"time": end}]


def _since(job: Any, now: datetime) -> str:
    return duration(now - job.scheduled_at)


def _took(job: Any) -> str:
    return duration(job.completed_at - job.locked_at) if job.locked_at else "–"


def _at(instant: datetime) -> str:
    return _("At %(time)s.") % {"time": local_time(instant)}
