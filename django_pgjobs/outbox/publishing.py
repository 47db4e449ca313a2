"""Publish: enqueue a job that sends an event, in the caller's transaction."""

from __future__ import annotations

from typing import Any

from django.utils import timezone

from ..definitions.gates.keys import shortened
from ..exceptions import InvalidOption
from ..producer.enqueued import EnqueuedJob
from ..producer.enqueueing import enqueue_one
from ..producer.jobs import PreparedJob
from .jobs import asend_events, send_events
from .targets import AsyncTarget, Target, get_target


def publish(
    event_type: str,
    data: Any,
    *,
    to: str,
    key: str | None = None,
    address: str | None = None,
    tenant: int | None = None,
) -> EnqueuedJob:
    """Publish an event, if the transaction commits that is open on the database of its job.

    It arrives at least once: after a crash perhaps twice, with the same id.

    Args:
        event_type: what happened, such as ``orders.placed``.
        data: what others should know of it: whatever an argument of a job can be.
        to: name of a target in ``PGJOBS["OUTBOX"]``.
        key: events of a tenant with the same key and host arrive in the order in which they were
            committed, such as those of one order. Without one, they arrive in any order.
        address: where in the target it goes: a topic, a queue or a URL. By default the target's
            settings say it, or else the type of the event.
        tenant: whose share of the workers it uses, and whose shard, as in ``using``.

    Returns:
        The job that sends it.

    Raises:
        EnqueueError: the open transaction is on another shard than the event.
        ImproperlyConfigured: there is no such target.
        InvalidOption: the target needs another address. Nothing was written.
        InvalidPayload: the data cannot be stored. Nothing was written.
    """
    event = new_event(event_type, data, to=to, key=key, address=address, tenant=tenant)
    return enqueue_one(event.row)


def new_event(
    event_type: str,
    data: Any,
    *,
    to: str,
    key: str | None = None,
    address: str | None = None,
    tenant: int | None = None,
) -> PreparedJob:
    """Return an event for ``enqueue_many``, which publishes many at once. Writes no row.

    Args and errors are those of :func:`publish`.
    """
    target = get_target(to)
    try:
        where = target.address_of(event_type, address)
    except ValueError as error:
        raise InvalidOption(f"{to!r} cannot take the event {event_type!r}: {error}") from None
    job = asend_events if isinstance(target, AsyncTarget) else send_events
    request = job.using(
        queue=target.queue,
        max_attempts=target.max_attempts,
        tenant=tenant,
        group=None if key is None else _group_of(to, key, _other_host(target, where)),
    )
    return request.prepare(
        target=to,
        host=target.host_of(where),
        address=where,
        type=event_type,
        time=timezone.now(),
        key=key,
        data=data,
    )


def _other_host(target: Target | AsyncTarget, address: str) -> str | None:
    """Return the host of an address, unless it is that of the target's own address."""
    host = target.host_of(address)
    return None if target.address and host == target.host_of(target.address) else host


def _group_of(to: str, key: str, host: str | None) -> str:
    """Return the group that orders events. Each host has its own, so that none delays another."""
    return shortened(f"{to}/{key}" if host is None else f"{to}@{host}/{key}")
