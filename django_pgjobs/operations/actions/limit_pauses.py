"""Find the limits that an operator has set to 0 on one shard, and the jobs that they hold.

Such a limit is *paused*. A tenant move checks for these, because its jobs would start on a shard
that lacks the pause. A *subject* is what is paused: a whole limit (``name``), or one of its keys
(``name/key``). A blocked job has the name of its gate in ``held_by``.
"""

from __future__ import annotations

from django.db import connections
from django.db.models import Q, QuerySet, TextField
from django.db.models.functions import Cast

from ...definitions.definition import JobDefinition
from ...definitions.gates.keys import split_key
from ...definitions.gates.limits import Limit
from ...definitions.privacy.encryption import decrypt_for_keys, encrypted_names
from ...definitions.registry import registry
from ...models import ActiveJob
from ...models import Limit as StoredLimit
from ...models.internal import LimitOverride
from ...schema.gate_names import LIMIT
from ...store.gates.overrides import may_override_keys


def find_pauses_missing_on(jobs: QuerySet[ActiveJob], target: str) -> list[str]:
    """Return each ``name`` or ``name/key`` that pauses one of the jobs, but not on ``target``."""
    target_pauses = _read_pauses(target)
    missing = []
    for subject in sorted(_read_pauses(jobs.db) - target_pauses):
        # A paused key also stays paused if the target has paused its whole limit.
        limit_name, _, _key = subject.partition("/")
        if limit_name not in target_pauses and _blocks_any(subject, jobs):
            missing.append(subject)
    return missing


def _read_pauses(alias: str) -> set[str]:
    """Return the paused limits and keys, except those of one tenant, which move with it."""
    limits = StoredLimit.objects.using(alias)
    paused = limits.filter(Q(at_a_time_override=0) | Q(per_period_override=0))
    subjects = set(paused.values_list("name", flat=True))
    if not may_override_keys(connections[alias]):
        return subjects
    overrides = LimitOverride.objects.using(alias).filter(Q(concurrency=0) | Q(per_period=0))
    for gate in overrides.values_list("gate", flat=True):
        tenant_id, _arguments = split_key(gate.partition("/")[2])
        if tenant_id is None:
            subjects.add(gate.removeprefix(LIMIT))
    return subjects


def _blocks_any(subject: str, jobs: QuerySet[ActiveJob]) -> bool:
    """Return whether a paused limit or key blocks any of the jobs, or would once it is claimed."""
    name, _, key = subject.partition("/")
    gate = LIMIT + subject
    is_blocked = Q(held_by=gate)
    if not key:
        # The whole limit is paused, so the gates of all its keys count too.
        is_blocked |= Q(held_by__startswith=f"{gate}/")
    if jobs.filter(is_blocked).exists():
        return True
    # A job that no worker has claimed yet has no ``held_by``, so derive its gates from the code.
    for job_name in jobs.order_by().values_list("job_name", flat=True).distinct():
        definition = registry.load(job_name)
        if definition is None:
            continue
        named = jobs.filter(job_name=job_name)
        for limit in definition.limits:
            if limit.name == name and (not key or _may_have_gate(named, definition, limit, gate)):
                return True
    return False


def _may_have_gate(
    jobs: QuerySet[ActiveJob], definition: JobDefinition, limit: Limit, gate: str
) -> bool:
    """Return whether the arguments of any of the jobs may put it at this gate of the limit."""
    if definition.upcast and jobs.filter(payload_version__lt=definition.payload_version).exists():
        # Some jobs have arguments of an older version. Their keys are known only after the upcast
        # converts them, so any of them may be the paused one.
        return True
    needed = definition.stored_names(limit.arguments)
    rows = jobs.values_list("tenant_id", Cast("payload", TextField()))
    for tenant_id, stored in rows.iterator():
        payload = decrypt_for_keys(stored, needed, job_name=definition.name, tenant_id=tenant_id)
        arguments = definition.encoded_arguments(payload)
        # A key that this process can't decrypt may be the paused one.
        is_unknown = encrypted_names(arguments).intersection(needed)
        if is_unknown or limit.gate_of(tenant_id, arguments) == gate:
            return True
    return False
