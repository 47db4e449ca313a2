"""``manage.py pgjobs_import_beat``: import the periodic tasks of django-celery-beat."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError

from ...celery.moving.periodic_tasks import ImportedTask, import_periodic_tasks
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    help = "Import django-celery-beat's periodic tasks as schedules, and disable them in beat."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--dry-run", action="store_true", help="Only show what would happen.")
        parser.add_argument(
            "--reverse-priorities",
            action="store_true",
            help="Use this if Celery's broker is Redis, where 0 is the highest priority.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            tasks = import_periodic_tasks(
                reverse_priorities=options["reverse_priorities"], dry_run=options["dry_run"]
            )
        except LookupError:
            raise CommandError(
                "There is nothing to import: 'django_celery_beat' is not in INSTALLED_APPS."
            ) from None
        facts = [asdict(task) for task in tasks]
        self.write(facts, _format_tasks(tasks, options), options)


def _format_tasks(tasks: Sequence[ImportedTask], options: dict[str, Any]) -> Iterator[str]:
    for task in tasks:
        yield f"{task.name}: {'' if task.is_taken else 'NOT IMPORTED. '}{task.text}"
    imported = sum(task.is_taken for task in tasks)
    verb = "can be imported" if options["dry_run"] else "imported and disabled in beat"
    yield f"{imported} of {len(tasks)} {verb}."
