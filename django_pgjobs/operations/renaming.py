"""Work out the row that a waiting job needs under another job name, or why it can't have one.

``pgjobs_move --to-job`` renames jobs, as after a function was renamed. Changing the name alone
isn't enough: the new job may encrypt other arguments, or derive another unique key from them. So
the arguments are read, and then encoded as if the new job had been enqueued with them.

``source`` is the definition of the job's old name, or None if that is no longer registered, and
``target`` is the definition of the new name. With ``is_dry_run``, the plan is for a dry run, and
writes no files.

A unique key is *shared* if several unfinished jobs may have it, as with ``debounce``. A gate
enforces such a key instead of the unique index, and a rename can't transfer it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.db.models import Q
from django.utils.translation import gettext_noop

from ..arguments.payloads import encode, encode_value
from ..conf import get_connection, get_settings
from ..definitions.definition import JobDefinition
from ..definitions.files import read_files, referenced_files
from ..definitions.hook_arguments import upcast_for_hook
from ..definitions.privacy.encryption import (
    arguments_with_safe_text,
    declared_names,
    upcast_arguments,
)
from ..definitions.privacy.protection import names_to_encrypt
from ..definitions.registry import registry
from ..exceptions import AttemptError, EnqueueError
from ..models import ActiveJob
from ..models.internal import JobPlace
from ..producer.enqueueing import new_job
from ..producer.keys.former_names import job_aliases_json
from ..producer.meta import meta_for_payload_of
from ..producer.options import EnqueueOptions
from ..schema.gate_names import BATCH, DEBOUNCE, JOB, KEY
from ..schema.job_meta import KEY_GATE, OLDER_JOB
from ..store.execute import JobId
from ..store.operations.administer import RenamedJob
from ..store.operations.redrives import find_taken_keys

# These are stored in the audit log, so they must not quote arguments.
DUPLICATE: Final = gettext_noop("An unfinished job with the new name has the same unique key.")
SHARED_KEY: Final = gettext_noop(
    "The key of a job with unique_for or debounce, or of a unique job with dependencies, can't be "
    "moved. Add the old name to former_names instead."
)
UNREADABLE: Final = gettext_noop(
    "The arguments can't be read. Check the encryption keys, the storage and the payload version."
)
SUPERSEDED: Final = gettext_noop("A job with newer arguments has superseded it.")
MISFIT: Final = gettext_noop("The new job doesn't accept the arguments.")
UNENCRYPTED: Final = gettext_noop("The new job would store an encrypted argument as plain text.")
OTHER_GROUP: Final = gettext_noop("The new job's group_by would put it in another group.")


class _Refused(Exception):
    """A job can't be renamed, for the reason in ``args``."""


def plan_renames(
    jobs: Sequence[ActiveJob],
    target: JobDefinition,
    *,
    taken: set[tuple[int, str]],
    is_dry_run: bool,
) -> tuple[list[RenamedJob], dict[JobId, str]]:
    """Return the new rows of the locked jobs that can be renamed, and why the others can't.

    ``taken`` has the tenant and new unique key of each job that an earlier call has planned. The
    keys of ``jobs`` are added to it, so that a dry run finds duplicates across its batches.
    """
    # Find the jobs with a shared key: each has a position at its key's gate.
    positions = JobPlace.objects.filter(job_id__in=[job.pk for job in jobs])
    at_key_gates = positions.filter(Q(gate__startswith=KEY) | Q(gate__startswith=DEBOUNCE))
    ids_with_shared_key = set(at_key_gates.values_list("job_id", flat=True))
    rows = []
    refused = {}
    for job in jobs:
        try:
            # A job is blocked at a key's gate once a newer job has superseded it.
            if (job.held_by or "").startswith(KEY):
                raise _Refused(SUPERSEDED)
            rows.append(
                _build_renamed_row(
                    job, target, shares_key=job.pk in ids_with_shared_key, is_dry_run=is_dry_run
                )
            )
        except _Refused as refusal:
            refused[JobId(job.pk)] = str(refusal)
    # Refuse the jobs whose new unique key is held by a stored job, or by an earlier one of these.
    is_superseded_by_id = find_taken_keys(
        get_connection(), rows, name=target.name, aliases=job_aliases_json()
    )
    for row in rows:
        if row.id in is_superseded_by_id:
            refused[row.id] = SUPERSEDED if is_superseded_by_id[row.id] else DUPLICATE
        elif row.idempotency_key is not None:
            if (row.tenant_id, row.idempotency_key) in taken:
                refused[row.id] = DUPLICATE
            taken.add((row.tenant_id, row.idempotency_key))
    return [row for row in rows if row.id not in refused], refused


def _build_renamed_row(
    job: ActiveJob, target: JobDefinition, *, shares_key: bool, is_dry_run: bool
) -> RenamedJob:
    """Return a job's row as ``target`` would have enqueued it, or raise ``_Refused``."""
    # ``held_by`` is the gate at which the job is blocked, if any.
    has_parents = (job.held_by or "").startswith((JOB, BATCH))
    # A debounced job has no row in job_places after a redrive.
    shares_key |= (job.meta or {}).get(KEY_GATE, "").startswith(DEBOUNCE)
    # Under the new name, its key would be shared if that job has a key policy (as with unique_for
    # or debounce), or is unique while this job waits for parents.
    would_share_key = target.key_policy or (has_parents and target.unique_by is not None)
    if shares_key or would_share_key:
        raise _Refused(SHARED_KEY)
    source = registry.load(job.job_name)
    arguments, secret_names = _read_arguments(job, source, target)
    encrypted_by_target = names_to_encrypt(target, secret_names, by_default=get_settings().encrypt)
    exposed_names = (secret_names & arguments.keys()) - set(encrypted_by_target)
    if exposed_names:
        raise _Refused(UNENCRYPTED)
    key = job.idempotency_key
    try:
        if source and key == source.derive_unique_key(encode_value(arguments, "arguments")):
            # The key came from the old job's unique_by, not from the caller. Drop it, so that the
            # new job derives its own.
            key = None
        options = EnqueueOptions(tenant=job.tenant_id, unique_key=key)
        # If both jobs have the same schema, it must not convert the arguments a second time.
        is_converted = source is not None and source.schema is target.schema
        bound = target.bind_again(arguments, arguments if is_converted else {})
        encoded_arguments = encode_value(bound, "arguments")
        if target.derive_group_key(encoded_arguments) not in {None, job.group_key}:
            raise _Refused(OTHER_GROUP)
        if is_dry_run and referenced_files(job.payload):
            # Return only the key. Building the row would write its large arguments to the storage.
            return RenamedJob(
                id=JobId(job.pk),
                tenant_id=job.tenant_id,
                payload="",
                meta=None,
                idempotency_key=key or target.derive_unique_key(encoded_arguments),
            )
        row = new_job(target, options, bound)
    except (EnqueueError, ImproperlyConfigured):
        raise _Refused(MISFIT) from None
    # The arguments have been upcast, which must not happen again.
    kept = {key: value for key, value in (job.meta or {}).items() if key != OLDER_JOB}
    meta = meta_for_payload_of(encode(kept), row.meta)
    return RenamedJob(JobId(job.pk), job.tenant_id, row.payload, meta, row.idempotency_key)


def _read_arguments(
    job: ActiveJob, source: JobDefinition | None, target: JobDefinition
) -> tuple[dict[str, Any], set[str]]:
    """Return a job's arguments in their latest version, and the names of the encrypted ones."""
    if source is None and job.payload_version > target.payload_version:
        raise _Refused(UNREADABLE)
    try:
        # If the old name is gone, the function was renamed, and the versions are the target's.
        stored = (
            upcast_arguments(job, is_for_handler=True) if source else arguments_with_safe_text(job)
        )
        secret_names = declared_names(read_files(job.payload))
    except AttemptError:
        raise _Refused(UNREADABLE) from None
    try:
        arguments = dict(stored)
        if source is None and (older_job := (job.meta or {}).get(OLDER_JOB)):
            arguments = upcast_for_hook(target, arguments, job.payload_version, older_job)
        elif source is None:
            arguments = target.upcasted(arguments, job.payload_version)
    except Exception:
        # The project's upcast function may raise anything.
        raise _Refused(MISFIT) from None
    if secret_names - arguments.keys():
        # An encrypted argument is gone. The upcast may have moved its value to an argument with
        # another name, so treat them all as encrypted.
        return arguments, secret_names | arguments.keys()
    return arguments, secret_names
