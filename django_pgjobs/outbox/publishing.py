"""Publish an event by enqueueing the job that delivers it, in the caller's transaction."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
from uuid import UUID

from ..arguments.payloads import encode
from ..definitions.gates.keys import shortened
from ..exceptions import InvalidOption
from ..parsing import from_numpy
from ..parsing.tenants import Tenant
from ..producer.enqueueing import enqueue_one
from ..producer.guards.mistakes import sync_only
from ..producer.handles.enqueued import EnqueuedJob
from ..producer.jobs import PreparedJob
from ..schema.job_meta import URL_DIGEST, parse_meta
from ..states import FOR_CUSTOMER, MAX_AGE
from .jobs import HAS_UID, asend_events, send_events
from .targets import AsyncTarget, get_target


@sync_only()
def publish(
    event_type: str,
    data: Any,
    *,
    to: str,
    key: str | None = None,
    address: str | None = None,
    tenant: Tenant | None = None,
) -> EnqueuedJob:
    """Publish an event if and when the current transaction on its job's database commits.

    Delivery is at least once: after a crash, the event may arrive twice with the same id.

    Args:
        event_type: What happened, such as ``orders.placed``.
        data: The payload: any value that is valid as a job argument.
        to: The name of a target in ``PGJOBS["OUTBOX"]``.
        key: A tenant's events with the same key and host are delivered in commit order, such as
            those about one order. Without a key, the order is not guaranteed.
        address: The destination within the target: a topic, a queue or a URL. Defaults to the
            target's ``ADDRESS``, or else to the event type.
        tenant: The tenant whose fair share and shard the job uses, as in ``using``.

    Returns:
        The job that delivers the event.

    Raises:
        EnqueueError: The current transaction is on a different shard than the event.
        ImproperlyConfigured: There is no such target.
        InvalidOption: The address is not valid for the target. Nothing was written.
        InvalidPayload: The data cannot be serialized. Nothing was written.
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
    tenant: Tenant | None = None,
) -> PreparedJob:
    """Prepare an event without writing it, to publish many at once with ``enqueue_many``.

    Takes the same arguments and raises the same errors as :func:`publish`.
    """
    target = get_target(to)
    try:
        destination = target.address_of(event_type, address)
    except ValueError as error:
        raise InvalidOption(f"Cannot publish {event_type!r} to {to!r}: {error}") from None
    job = asend_events if isinstance(target, AsyncTarget) else send_events
    host = target.host_of(destination)
    age = target.max_event_age
    meta: dict[str, Any] = {HAS_UID: True}
    if age:
        meta[MAX_AGE] = age.total_seconds()
    if is_for_customer := target._belongs_to_customer(host):  # noqa: SLF001
        meta[FOR_CUSTOMER] = is_for_customer
    request = job.using(
        queue=target.queue,
        max_attempts=target.max_attempts,
        tenant=tenant,
        expires=age,
        meta=meta,
        group=None if key is None else _group_key(to, key, target._host_unless_default(host)),  # noqa: SLF001
    )
    event = request.prepare(
        target=to,
        host=host,
        address=destination,
        type=event_type,
        time=datetime.now(UTC),
        key=_as_text(key),
        data=data,
    )
    digest = target._url_digest(destination)  # noqa: SLF001
    return _with_digest(event, digest) if digest else event


def _with_digest(event: PreparedJob, digest: str) -> PreparedJob:
    """Add the hash of the event's URL, which names that URL's circuit breaker, to the meta."""
    # Set it directly. With using(meta=...), events for different URLs couldn't share a chunk,
    # because only jobs with equal values there do.
    meta = parse_meta(event.row.meta) | {URL_DIGEST: digest}
    return replace(event, row=replace(event.row, meta=encode(meta)))


def _as_text(key: object) -> object:
    """Convert a primary key to a string, which CloudEvents and the brokers require."""
    return str(key) if isinstance(from_numpy(key), int | UUID) else key


def _group_key(to: str, key: str, host: str | None) -> str:
    """Return the group that orders a key's events. It is per host, so no host delays another."""
    return shortened(f"{to}/{key}" if host is None else f"{to}@{host}/{key}")
