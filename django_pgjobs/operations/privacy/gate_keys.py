"""Erase a person's keys of limits and circuit breakers, which outlive the jobs that used them.

A *key* here includes the name of its limit or breaker, as in ``mailer/"ann@example.com"``. It is
the person's if it has one of their arguments, or if only their jobs have it. The latter may also
be a provider that no other job has used yet, so it is doubtful if an operator has configured it.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from django.db.models import QuerySet, TextField
from django.db.models.functions import Cast

from ...conf import get_connection
from ...definitions.definition import JobDefinition
from ...definitions.gates.key_arguments import gate_arguments
from ...definitions.gates.keys import split_key
from ...definitions.registry import registry
from ...models import ActiveJob, AuditEntry, Breaker, CompletedJob
from ...models.internal import LimitOverride
from ...schema.gate_names import BREAKER, EXHAUSTED, LIMIT, host_breaker_name, split_gate
from ...schema.job_data import location_for_table
from ...store.connections.hidden_values import bound_on_server
from ...store.execute import JobId
from ...store.gates.overrides import may_override_keys
from .erased_tasks import find_erasable_hooks
from .erasure_search import Search
from .paging import page_keys
from .task_search import PAGE_SIZE
from .tenant_traces import ACTIONS_WITH_KEYS, KEY_TABLES
from .texts import EMAIL_ADDRESS


class _Job(NamedTuple):
    id: JobId
    job_name: str
    tenant_id: int
    payload: str
    payload_version: int


class _Place(NamedTuple):
    """The rows that have a key, as ``stored``, in a column."""

    table: QuerySet[Any]
    column: str
    stored: str
    is_operators: bool


class GateKeys:
    """The keys of the person that a search has found. Create it before their jobs are erased.

    Attributes:
        doubtful: the keys that are left alone, as in "a key of 'mailer'".
    """

    def __init__(self, search: Search, job_ids: Collection[JobId]) -> None:
        self._search = search
        # The jobs that have keys, by their current and former names.
        self._definitions = {
            name: definition
            for definition in registry
            if any(_list_keyed_gates(definition))
            for name in registry.stored_names(definition.name)
        }
        # Other tenants may share a key, so an operator who is limited to some erases none.
        self._places = _read_keys() if search.tenants is None else {}
        named = self._select_by_arguments()
        unshared = self._select_unshared(self._places.keys() - named, job_ids)
        kept = {key for key in unshared if any(place.is_operators for place in self._places[key])}
        self._own = (named | unshared) - kept
        # The rest of a key may be personal.
        names = {key.partition("/")[0] for key in kept if not self._has_text(key)}
        self.doubtful = [f"a key of {name!r}" for name in sorted(names)]

    def erase(self) -> int:
        """Delete the keys, clear the audit log's entries about them, and count those entries."""
        entries = 0
        with bound_on_server(get_connection()):
            for key in sorted(self._own):
                for place in self._places[key]:
                    rows = place.table.filter(**{place.column: place.stored})
                    if rows.model is AuditEntry:
                        entries += rows.update(subject="", reason="", details={"erased": True})
                    else:
                        rows.delete()
        return entries

    def _has_text(self, key: str) -> bool:
        """Return whether the erasure of the texts removes a key anyway."""
        patterns = self._search.texts.patterns.values()
        return any(re.search(pattern, _arguments_of(key), re.I) for pattern in patterns)

    def _select_by_arguments(self) -> set[str]:
        """Return the keys with one of the arguments. An email address counts under any name."""
        declared = defaultdict[str, set[tuple[int, str]]](set)
        for definition in self._definitions.values():
            for gate in _list_keyed_gates(definition):
                declared[gate.name].update(enumerate(gate.by))
        return {
            key
            for name, spellings in self._search.arguments.wanted
            for key in self._places
            for position, value in enumerate(_parse_values(key))
            if (position, name) in declared[key.partition("/")[0]]
            or EMAIL_ADDRESS.fullmatch(str(value))
            if spellings.matches(value)
        }

    def _select_unshared(self, keys: set[str], job_ids: Collection[JobId]) -> set[str]:
        """Return those of the keys that these jobs or their hooks have, and no other job."""
        if not keys:
            return set()
        own_ids = {*job_ids, *find_erasable_hooks(job_ids)}
        # The unfinished jobs come first, so that one that finishes meanwhile isn't missed.
        tables = [
            model.objects.filter(job_name__in=list(self._definitions))
            for model in (ActiveJob, CompletedJob)
        ]
        own_jobs = (job for table in tables for job in _read_jobs(table, sorted(own_ids)))
        unshared = keys & {key for job in own_jobs for key in self._keys_of(job)}
        for table in tables:
            for ids in page_keys(table, PAGE_SIZE):
                if not unshared:
                    break
                for job in _read_jobs(table, sorted(set(ids) - own_ids)):
                    unshared -= self._keys_of(job)
        return unshared

    def _keys_of(self, job: _Job) -> set[str]:
        """Return a job's keys, except those of its handler's defaults, which are nobody's."""
        definition = self._definitions[job.job_name]
        keys = _build_keys(definition, job.tenant_id, gate_arguments(definition, job))
        return keys - _build_keys(definition, job.tenant_id, definition.encoded_arguments("{}"))


def _list_keyed_gates(definition: JobDefinition) -> list[Any]:
    """Return a job's limits and breaker, as far as they have ``by``."""
    return [gate for gate in (*definition.limits, definition.breaker) if gate and gate.by]


def _build_keys(definition: JobDefinition, tenant_id: int, arguments: dict[str, Any]) -> set[str]:
    gates = (limit.gate_of(tenant_id, arguments) for limit in definition.limits)
    keys = {gate.removeprefix(LIMIT) for gate in gates}
    if definition.breaker:
        keys.add(definition.breaker.name_for(tenant_id, arguments))
    return keys


def _read_jobs(table: QuerySet[Any], ids: list[JobId]) -> Iterator[_Job]:
    jobs = table.annotate(text=Cast("payload", TextField()))
    rows = jobs.values_list("pk", "job_name", "tenant_id", "text", "payload_version")
    for start in range(0, len(ids), PAGE_SIZE):
        yield from map(_Job._make, rows.filter(pk__in=ids[start : start + PAGE_SIZE]))


def _read_keys() -> dict[str, list[_Place]]:
    """Return where each key with arguments is stored. A URL's breaker counts as its host's."""
    locations = map(location_for_table, KEY_TABLES)
    sources = [(place.model.objects.all(), place.columns[0], False) for place in locations]
    sources.append((Breaker.objects.filter(state="open", retry_at=None), "name", True))
    sources.append((AuditEntry.objects.filter(act__regex=ACTIONS_WITH_KEYS), "subject", True))
    if may_override_keys(get_connection()):
        sources.append((LimitOverride.objects.all(), "gate", True))
    places = defaultdict[str, list[_Place]](list)
    for table, column, is_operators in sources:
        for stored in table.order_by().values_list(column, flat=True).distinct():
            kind, key = (
                (LIMIT, stored) if table.model in {Breaker, AuditEntry} else split_gate(stored)
            )
            if kind in {LIMIT, EXHAUSTED, BREAKER} and _arguments_of(key):
                places[host_breaker_name(key)].append(_Place(table, column, stored, is_operators))
    return places


def _arguments_of(key: str) -> str:
    _tenant_id, arguments = split_key(key.partition("/")[2])
    return arguments


def _parse_values(key: str) -> list[Any]:
    # A long key is a hash, and a name may have any text after its slash.
    with suppress(ValueError):
        return list(json.loads(f"[{_arguments_of(key)}]"))
    return []
