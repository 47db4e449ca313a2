"""Which arguments of a stored row are to be encrypted, and why the others stay readable.

``pgjobs_encrypt`` uses this to bring old rows in line with today's declarations. An argument is
*readable* if anyone with access to the table can see its value.

A *hook* is the ``on_failure`` job of another job, which is its *source*. A hook receives its
source's arguments, so it must encrypt those that the source encrypts.

A *key* in this module is a unique key, group key or tenant key, never an encryption key.
Keys are stored as text, so an encrypted argument stays readable if one of them contains it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Any, Final

from django.db.models import Exists, OuterRef, QuerySet

from ...arguments.payloads import encode
from ...conf import get_settings
from ...definitions.definition import JobDefinition
from ...definitions.django_tasks import DjangoTaskDefinition
from ...definitions.privacy.protection import (
    explain_unencrypted,
    names_in_keys,
    names_to_encrypt,
)
from ...definitions.privacy.removal import REMOVED, find_secret_names, select_automatic_names
from ...definitions.registry import registry
from ...models import CompletedJob
from ...models.internal import JobDependency
from ...schema.job_meta import EXPIRED_KEY, FORMER_KEY, SHARED_KEY, TENANT_KEY

#: The columns of a job that ``EncryptionPolicy`` reads, besides its payload.
KEY_COLUMNS: Final = ("idempotency_key", "group_key", "meta")


@dataclass(frozen=True, slots=True)
class ReadableArgument:
    """An argument that stays in plain text, and the number of jobs and schedules that have it."""

    job: str
    argument: str
    reason: str
    rows: int


class EncryptionPolicy:
    """Decides by today's declarations which arguments to encrypt in the rows of one job name."""

    def __init__(self, job_name: str) -> None:
        self._job = registry.load(job_name)
        self._sources = list(_with_source_jobs(self._job)) if self._job else []

    def select(self, row: Any, names: Collection[str]) -> set[str]:
        """Return which of a row's arguments are to be encrypted. See also ``mark_hooks``."""
        by_default = get_settings().encrypt
        if self._job is None:
            # This process has no definition for the job, so encrypt only finished jobs, and only
            # if PGJOBS["ENCRYPT"] is on. An unfinished job may be waiting for another codebase,
            # which lacks the encryption keys.
            return set(names) if by_default and isinstance(row, CompletedJob) else set()
        jobs = self._sources if getattr(row, "is_hook", False) else [self._job]
        return {
            name for job in jobs for name in names_to_encrypt(job, names, by_default=by_default)
        }

    def select_automatic(self, payload: dict[str, Any]) -> set[str]:
        """Return the readable arguments that an enqueue would encrypt without a declaration."""
        if self._job is None:
            return set()
        secret_names = find_secret_names(encode(payload), self._job)
        return set(select_automatic_names(secret_names, self._job))

    def explain(
        self, row: Any, payload: dict[str, Any], encrypted: Collection[str]
    ) -> Iterator[tuple[str, str]]:
        """Yield each argument that stays readable after ``encrypted`` are encrypted, and why."""
        in_keys = _names_in_stored_keys(row)
        for name, value in payload.items():
            if value == REMOVED:
                continue
            if name not in encrypted:
                yield name, self._explain_plain(name)
            elif name in in_keys:
                yield name, "a key from an earlier declaration has a copy"
        if encrypted and isinstance(self._job, DjangoTaskDefinition):
            for name in sorted(names_in_keys(self._job)):
                yield name, "unique_by or a limit keeps a copy"
        # A tenant's key is stored after its type, as in "text:ann@example.com".
        if encrypted and str(_read_meta(row).get(TENANT_KEY)).startswith("text:"):
            yield "(tenant)", "the tenant's key is stored with the job"

    def _explain_plain(self, name: str) -> str:
        if self._job is None:
            return "the job isn't registered in this process"
        return explain_unencrypted(self._job, name, by_default=get_settings().encrypt)


def mark_hooks(jobs: QuerySet[Any]) -> QuerySet[Any]:
    """Annotate jobs with ``is_hook``, because a hook's function can also be enqueued directly."""
    failures = JobDependency.objects.filter(job_id=OuterRef("pk"), wants="failure", is_batch=False)
    marked: QuerySet[Any] = jobs.annotate(is_hook=Exists(failures))
    return marked


def _read_meta(row: Any) -> dict[str, Any]:
    meta = getattr(row, "meta", None)
    return meta if isinstance(meta, dict) else {}


def _names_in_stored_keys(row: Any) -> set[str]:
    """Return the names of the arguments whose values are in a job's unique and group keys.

    A key that is built from arguments starts with their names, separated by commas and followed by
    "=". See ``named_key``.
    """
    keys = [getattr(row, "idempotency_key", None), getattr(row, "group_key", None)]
    keys += map(_read_meta(row).get, (SHARED_KEY, FORMER_KEY, EXPIRED_KEY))
    named = [key for key in map(str, keys) if "=" in key]
    return {name for key in named for name in key.partition("=")[0].split(",")}


def _with_source_jobs(hook: JobDefinition) -> Iterator[JobDefinition]:
    """Yield a job, and those whose arguments it gets as their ``on_failure`` hook."""
    yield hook
    for job in registry:
        has_this_hook = job.on_failure and job.on_failure.name == hook.name
        if has_this_hook and job.name != hook.name:
            yield from _with_source_jobs(job)
