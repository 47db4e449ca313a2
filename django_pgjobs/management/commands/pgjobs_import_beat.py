"""``manage.py pgjobs_import_beat``: take over the periodic tasks of django-celery-beat."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError

from ...celery.periodic_tasks import ImportedTask, import_periodic_tasks
from ..answers import add_json_option, write_answer
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    """Make schedules of the periodic tasks of django-celery-beat."""

    help = "Make schedules of the periodic tasks of django-celery-beat, and disable these."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--dry-run", action="store_true", help="Show it, and change nothing.")
        parser.add_argument(
            "--reverse-priorities",
            action="store_true",
            help="For Redis, where priority 0 comes first.",
        )
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            tasks = import_periodic_tasks(
                reverse_priorities=options["reverse_priorities"], dry_run=options["dry_run"]
            )
        except LookupError:
            raise CommandError(
                "There are no periodic tasks: 'django_celery_beat' is not in INSTALLED_APPS."
            ) from None
        facts = [asdict(task) for task in tasks]
        write_answer(self.stdout, facts, _lines_of(tasks, options), options)


def _lines_of(tasks: Sequence[ImportedTask], options: dict[str, Any]) -> Iterator[str]:
    for task in tasks:
        yield f"{task.name}: {'' if task.is_taken else 'NOT TAKEN. '}{task.text}"
    taken = sum(task.is_taken for task in tasks)
    verb = "can be taken" if options["dry_run"] else "taken and disabled in beat"
    yield f"{taken} of {len(tasks)} {verb}."
