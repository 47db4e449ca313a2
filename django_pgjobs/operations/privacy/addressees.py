"""Find the email addresses in the jobs that a text has matched, to show whose jobs they are.

``pgjobs_erase`` uses them to notice a text that matches the jobs of several people. A *subject* is
a job or a schedule that has matched, as in ``("job", 7)``.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final

from django.conf import settings

from ...exceptions import EncryptionKeyMissing, UndecodablePayload
from ...models import ActiveJob, CompletedJob, CronSchedule
from ...schema.job_data import location_for_table
from ...schema.job_meta import TASK_ID, TENANT_KEY
from .erasure_search import read_payload
from .task_formats import read_message, walk
from .task_search import PAGE_SIZE
from .texts import Subject

#: The lookbehind keeps the search linear in a long value, such as an attachment.
_ADDRESS_IN_TEXT: Final = re.compile(r"(?<![\w.+-])[\w.+-]+@[\w-]+(?:\.[\w-]+)+")

#: The start of a value such as "Ann <ann@example.com>" or "ann@example.com, bob@example.com".
_RECIPIENTS: Final = re.compile(r"(?:[^<>:\n]*<)?[\w.+'-]+@[\w.-]+>?\s*(?:[,;]|$)")

_SENDER_FIELD: Final = re.compile(r"from|sender|reply|message.?id", re.I)


def find_addressees(subjects: Collection[Subject]) -> Iterator[str]:
    """Yield the addresses that these jobs and schedules of this shard are for, with repeats."""
    site_addresses = _addresses_in([str(settings.DEFAULT_FROM_EMAIL), str(settings.SERVER_EMAIL)])
    for row in _read_rows(subjects):
        arguments = _read_arguments(row)
        addresses = _recipients_in(arguments) - site_addresses
        if not addresses:
            # No argument is a recipient, so take any address in the row's text. We don't do this
            # for a job that has a recipient, where another address is more likely part of a footer
            # than a person's.
            if isinstance(meta := getattr(row, "meta", None), dict):
                meta.pop(TENANT_KEY, None)
            columns = location_for_table(row._meta.db_table).columns
            values = [getattr(row, name) for name in columns if name != "payload"]
            addresses = _addresses_in(walk([arguments, values])) - site_addresses
        yield from addresses


def _read_rows(subjects: Collection[Subject]) -> Iterator[Any]:
    tables: dict[Any, str] = {ActiveJob: "job", CompletedJob: "job", CronSchedule: "schedule"}
    for model, model_kind in tables.items():
        ids = sorted(key for kind, key in subjects if kind == model_kind)
        for start in range(0, len(ids), PAGE_SIZE):
            yield from model.objects.filter(pk__in=ids[start : start + PAGE_SIZE])


def _read_arguments(row: Any) -> Any:
    """Return a row's decrypted arguments, or its stored payload if they can't be read."""
    try:
        payload, _ = read_payload(row)
    except (EncryptionKeyMissing, UndecodablePayload):
        return row.payload
    meta = getattr(row, "meta", None) or {}
    message = read_message(payload, allows_custom_serializers=True) if TASK_ID in meta else None
    return message.body if message else payload


def _recipients_in(arguments: Any) -> set[str]:
    """Return the addresses in values that look like recipient lists, except the sender's."""
    recipients = []
    senders = []
    for part in walk(arguments):
        if isinstance(part, dict):
            senders += [value for key, value in part.items() if _SENDER_FIELD.search(str(key))]
        elif isinstance(part, str) and _RECIPIENTS.match(part):
            recipients.append(part)
    return _addresses_in(recipients) - _addresses_in(walk(senders))


def _addresses_in(parts: Iterable[Any]) -> set[str]:
    """Return the lowercase addresses in the strings and dict keys that ``walk`` has yielded."""
    texts = []
    for part in parts:
        if isinstance(part, dict):
            texts += [str(key) for key in part]
        elif isinstance(part, str):
            texts.append(part)
    return set(_ADDRESS_IN_TEXT.findall(" ".join(texts).lower()))
