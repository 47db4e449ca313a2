"""Find a person in the messages of Celery tasks, and in what our result backend has stored.

A *subject* is what holds a value, such as ``("job", 7)``. A *doubtful* match may be someone else's
data, so it is reported but not erased. The body of a Celery message has three parts: ``args``,
``kwargs`` and ``embed``, which holds the signatures of the tasks to send afterward.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from django.db.models import QuerySet

from ...arguments.task_arguments import name_arguments
from ...conf import first_shard
from ...definitions.registry import registry
from ...handler.encryption import DECRYPTION_ERRORS, decrypt_bytes
from ...models.celery import CeleryChordPart, CeleryResult
from .field_search import FieldSearch, Verdict
from .paging import page_rows
from .spellings import Spellings
from .task_formats import Message, read_result, walk
from .texts import Subject, Texts

#: In the key of a task's result, between Celery's ``global_keyprefix`` and the task's id.
_TASK_KEY: Final = "celery-task-meta-"

#: The number of messages or results that one query reads. Each may have megabytes.
PAGE_SIZE: Final = 200

#: The kind of subject for a row of the result backend.
CELERY_RESULT: Final = "Celery result"


@dataclass
class TaskSearch:
    """The part of an erasure's search that knows Celery."""

    arguments: Sequence[tuple[str, Spellings]]
    texts: Texts
    unreadable: set[str] = field(default_factory=set)
    #: The subjects that have one of the values in a doubtful field, or by position in a task with
    #: unknown parameters.
    doubtful: set[Subject] = field(default_factory=set)
    #: The values of ``global_keyprefix`` that the stored results have.
    _prefixes: set[str] = field(default_factory=lambda: {""})

    def is_in_message(self, message: Message, subject: Subject) -> bool:
        """Return whether a task, or one that it will send, has the person's data."""
        body = message.body
        if isinstance(body, bytes):
            # The body couldn't be decoded, so search its raw bytes.
            args, kwargs, embed = (), {}, body
        else:
            args, kwargs, embed = body
        call = _Call(message.headers.get("task"), args, kwargs)
        return self._has_person_data([call, embed, *message.headers.values()], subject)

    @cached_property
    def matching_results(self) -> set[str]:
        """The ids of the tasks whose stored result has the person's data."""
        return {
            task_id
            for task_id, value in self._read_results()
            if self._has_person_data(value, (CELERY_RESULT, task_id))
        }

    def erase_results(self, task_ids: Collection[str]) -> None:
        """Delete the results of these tasks. A chord that still needs one of them will fail."""
        if not task_ids:
            return
        # Read this first: searching the results also fills ``_prefixes``.
        matching_ids = self.matching_results
        results = CeleryResult.objects.using(first_shard())
        task_id_by_key = {
            prefix + _TASK_KEY + task_id: task_id
            for task_id in task_ids
            for prefix in self._prefixes
        }
        stored = self._decode_rows(results.filter(pk__in=list(task_id_by_key)), "key")
        # Keep a result that says only that its task was revoked, unless it matched the search.
        keys_to_delete = [
            key
            for key, value in stored
            if task_id_by_key[key] in matching_ids or not _says_only_revoked(value)
        ]
        results.filter(pk__in=keys_to_delete).delete()
        # Blank the results of chord members instead of deleting their rows. Otherwise the chord's
        # body would run with a result missing.
        _chord_parts().filter(task_id__in=task_ids).update(result=b"", is_success=False)

    def _read_results(self) -> Iterator[tuple[str, Any]]:
        """Yield a task id and the values to search, for each stored result and chord member."""
        # The project's Celery app may register serializers.
        registry.discover_as_worker()
        results = CeleryResult.objects.using(first_shard()).filter(key__contains=_TASK_KEY)
        for key, value in self._decode_rows(results, "key"):
            prefix, _, task_id = key.partition(_TASK_KEY)
            self._prefixes.add(prefix)
            yield task_id, [task_id, _searchable_parts(value)]
        yield from self._decode_rows(_chord_parts(), "task_id")

    def _decode_rows(self, rows: QuerySet[Any], column: str) -> Iterator[tuple[str, Any]]:
        """Yield a column and the decoded result of each row, or None if it can't be decrypted."""
        for row in page_rows(rows, PAGE_SIZE):
            key = getattr(row, column)
            result = None
            try:
                result = read_result(decrypt_bytes(bytes(row.result)))
            except DECRYPTION_ERRORS:
                if self.texts or self.arguments:
                    self.unreadable.add(f"{CELERY_RESULT} {key}")
            yield key, result

    def _has_person_data(self, value: Any, subject: Subject) -> bool:
        """Return whether a decoded message or result has one of the texts or arguments.

        A match by position alone, in a task whose parameters are unknown, is noted as doubtful.
        """
        parts = list(walk(value))
        calls = list(filter(None, map(_call_fields, parts)))
        # The names of tasks, of their arguments and of Celery's own fields aren't personal data,
        # so leave them out of the search for texts.
        tasks = {str(call.get("task")) for call in calls}
        names = {str(name) for call in calls for name in (*call, *call["kwargs"])}
        values = (part for part in parts if not (isinstance(part, str) and part in tasks))
        self.texts.search(values, subject, skipped_keys=names)
        if subject in self.texts.matches:
            return True
        if not self.arguments:
            return False
        # A message also has Celery's own dicts, such as the options of a signature.
        is_result = subject[0] == CELERY_RESULT
        data = value if is_result else [[call.get("args"), call["kwargs"]] for call in calls]
        verdict = self._fields.judge_dicts(data)
        if verdict is Verdict.DOUBTFUL:
            self.doubtful.add(subject)
        return verdict is Verdict.MATCH or self._has_argument(parts, subject)

    @cached_property
    def _fields(self) -> FieldSearch:
        return FieldSearch(self.arguments, Spellings.is_spelled_by)

    def _has_argument(self, parts: list[Any], subject: Subject) -> bool:
        """Return whether a call among the parts has one of the arguments, and note any doubt."""
        # The names of the matching parameters. None stands for one whose name is unknown.
        matching = set()
        for part in parts:
            for parameter, argument in _read_arguments(part):
                for name, spellings in self.arguments:
                    if parameter not in (name, None):
                        continue
                    if spellings.is_spelled_by(argument):
                        matching.add(parameter)
                    elif spellings.resembles(argument):
                        self.doubtful.add(subject)
        if matching == {None}:
            self.doubtful.add(subject)
            return False
        return bool(matching)


@dataclass
class _Call:
    """A task's name and its arguments, from a message, a signature or a stored result."""

    task: Any
    args: Any
    kwargs: Any


def task_parameter_names(name: str) -> Sequence[str]:
    """Return the names of a task's positional parameters, or none if the task is unknown."""
    # An erasure must not miss the arguments of a task that only workers import.
    registry.discover_as_worker()
    definition = registry.find(name)
    return definition.task_parameters if definition else ()


def _read_arguments(value: Any) -> Iterator[tuple[str | None, Any]]:
    """Yield the arguments of a call or a signature, with their names or None if unknown."""
    match value:
        # These built-in tasks call another task once for each item.
        case _Call("celery.map" | "celery.starmap", _, {"task": {"task": task}, "it": [*items]}):
            for element in items:
                args = [element] if value.task == "celery.map" else element
                yield from _read_arguments(_Call(task, args, {}))
        case _Call(task, [*args], dict(kwargs)):
            yield from name_arguments(args, kwargs, task_parameter_names(str(task))).items()
            if str(task) not in registry:
                yield from ((None, argument) for argument in args)
        case {"task": task, "args": args, "kwargs": kwargs}:
            if value.get("immutable"):
                yield from _read_arguments(_Call(task, args, kwargs))
            else:
                # Celery may put a result before the positional arguments, and guessing their names
                # could erase someone else's data.
                yield from _read_arguments(_Call(task, (), kwargs))
                if isinstance(args, list | tuple):
                    yield from ((None, argument) for argument in args)


def _call_fields(value: Any) -> dict[str, Any]:
    """Return the fields of a call or a signature, or none for any other value."""
    fields = vars(value) if isinstance(value, _Call) else value
    return fields if isinstance(fields, dict) and isinstance(fields.get("kwargs"), dict) else {}


def _searchable_parts(result: Any) -> Any:
    """Leave out Celery's own keys, ids and times, which a short text could match by chance."""
    if not isinstance(result, dict):
        return result
    call = _Call(result.get("name"), result.get("args") or (), result.get("kwargs") or {})
    return [call, result.get("result"), result.get("traceback")]


def _says_only_revoked(result: Any) -> bool:
    """Return whether a result says only that its task was revoked, which ``get()`` needs."""
    is_revoked = isinstance(result, dict) and result.get("status") == "REVOKED"
    return is_revoked and not (result.get("args") or result.get("kwargs"))


def _chord_parts() -> QuerySet[Any]:
    return CeleryChordPart.objects.using(first_shard()).filter(is_addition=False)
