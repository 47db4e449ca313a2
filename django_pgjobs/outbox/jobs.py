"""The jobs that deliver events to their targets, in chunks.

A *target* is a system that receives events, from ``PGJOBS["OUTBOX"]``. To *blame* an error records
its cause as a ``Fault``, which decides whether it counts against the target's circuit breaker. The
first blame of an error stays.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, cast

from django.core.exceptions import ImproperlyConfigured

from ..definitions.gates.breakers import Breaker
from ..definitions.integrations import with_worker_stages
from ..definitions.tenancy.keys import read_stored_tenant_key
from ..handler.chunks import ChunkedJob
from ..handler.faults import blame, blaming
from ..outcomes import ERRORS_AND_OUTCOMES
from ..producer.decorator import job
from ..schema.faults import Fault
from ..states import FOR_CUSTOMER
from .deadlines import DEFAULT_SECONDS, JOB_TIMEOUT, delivering, has_time_for, out_of_time_outcome
from .events import Event
from .targets import AsyncTarget, Target, get_target

#: The most events per handler call.
_CHUNK_SIZE: Final = 100

_STAGES: Final = "django_pgjobs.outbox.stages.WebhookStages"

#: A key in the meta of an event's job: the event is sent with the job's uid as its deduplication
#: id. An event without it is from an earlier release, and may already have been sent with the
#: job's id, so it keeps that.
HAS_UID: Final = "has_uid"


class _HostBreaker(Breaker):
    """A circuit breaker with a separate state for each target and host."""

    def _belongs_to_customer(self, name: str) -> bool:
        """Return whether a breaker's name stands for a customer's host, not the site's own."""
        # The name may be another breaker's, or the breaker's target may have been removed.
        with suppress(ValueError, ImproperlyConfigured):
            # The name is "outbox/" followed by the target and the host, as JSON values.
            target, host = json.loads(name.replace("outbox/", "[", 1) + "]")
            return get_target(target)._belongs_to_customer(host)  # noqa: SLF001
        return False


#: Keeps an outage from using up the events' attempts, and one dead host from delaying others.
OUTBOX_BREAKER: Final = _HostBreaker("outbox", by=("target", "host"), minimum=5, period="10 min")


@dataclass(frozen=True)
class EventArguments:
    """The fields of an event that are stored as its job's arguments."""

    target: str
    host: str | None
    address: str
    type: str
    time: datetime
    key: str | None
    data: Any


@job(
    name="django_pgjobs.outbox.send",
    chunk=_CHUNK_SIZE,
    schema=EventArguments,
    breaker=OUTBOX_BREAKER,
    timeout=JOB_TIMEOUT,
)
@with_worker_stages(_STAGES)
def send_events(jobs: list[ChunkedJob]) -> None:
    """Deliver events to sync targets."""
    with delivering(jobs):
        for name, members in _by_target(jobs).items():
            if has_time_for(DEFAULT_SECONDS):
                _send(name, members)
            else:
                _record(members, [out_of_time_outcome()] * len(members))


@job(
    name="django_pgjobs.outbox.asend",
    chunk=_CHUNK_SIZE,
    schema=EventArguments,
    breaker=OUTBOX_BREAKER,
    timeout=JOB_TIMEOUT,
)
@with_worker_stages(_STAGES)
async def asend_events(jobs: list[ChunkedJob]) -> None:
    """Deliver events to async targets."""
    with delivering(jobs):
        sends = [_asend(name, members) for name, members in _by_target(jobs).items()]
        await asyncio.gather(*sends)


def _send(name: str, jobs: Sequence[ChunkedJob]) -> None:
    with _failing_only(jobs):
        with blaming(Fault.SETUP):
            target = cast("Target", get_target(name))
        _record(jobs, target.send(_build_events(target, jobs)))


async def _asend(name: str, jobs: Sequence[ChunkedJob]) -> None:
    with _failing_only(jobs):
        with blaming(Fault.SETUP):
            target = cast("AsyncTarget", get_target(name))
        _record(jobs, await target.send(_build_events(target, jobs)))


@contextmanager
def _failing_only(jobs: Sequence[ChunkedJob]) -> Iterator[None]:
    """If the block raises, fail only these jobs, and not those for the chunk's other targets."""
    try:
        yield
    except ERRORS_AND_OUTCOMES as error:
        # An error that fails the events of all customers at once is the site's, not a receiver's.
        if any(FOR_CUSTOMER in member.meta for member in jobs):
            blame(error, Fault.SITE)
        for member in jobs:
            if member.outcome is None:
                member.end(error)


def _by_target(jobs: Sequence[ChunkedJob]) -> dict[str, list[ChunkedJob]]:
    targets: dict[str, list[ChunkedJob]] = {}
    for member in jobs:
        targets.setdefault(member.arguments["target"], []).append(member)
    return targets


def _build_events(target: Target | AsyncTarget, jobs: Sequence[ChunkedJob]) -> list[Event]:
    return [_build_event(target, queued) for queued in jobs]


def _build_event(target: Target | AsyncTarget, queued: ChunkedJob) -> Event:
    event = Event(
        id=str(queued.id),
        uid=queued.uid if HAS_UID in queued.meta else "",
        source=target.source,
        tenant_id=queued.tenant_id,
        **{name: queued.arguments[name] for name in ("type", "time", "data", "key", "address")},
    )
    object.__setattr__(event, "_tenant_key", read_stored_tenant_key(queued._meta))
    return event


def _record(jobs: Sequence[ChunkedJob], errors: Sequence[BaseException | None]) -> None:
    """End each event's job with its result: None for success, or an error."""
    for member, error in zip(jobs, errors, strict=True):
        if error is None:
            member.complete()
        else:
            member.end(error)
            blame(error, Fault.TARGET)
