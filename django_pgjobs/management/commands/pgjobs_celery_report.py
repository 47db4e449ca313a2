"""``manage.py pgjobs_celery_report``: say what will change when Celery tasks run as jobs."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import asdict
from importlib.util import find_spec
from textwrap import fill
from typing import TYPE_CHECKING, Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError

from ...conf import get_settings
from ..output import as_json, one_line, write_table
from ..shard_command import PrintingCommand

if TYPE_CHECKING:
    from ...celery.moving.differences import Difference

#: Each heading, and whether its differences apply only to pgjobs_worker.
_SECTIONS: Final = {
    "With celery worker:": False,
    "Only if pgjobs_worker runs tasks, as it does if --queues lists their queues:": True,
}

_HISTORY: Final = (
    "Unlike a broker, the job history keeps a task's arguments after it has run, including any "
    "passwords and reset links, whatever the serializer. They stay for "
    "PGJOBS['HISTORY_RETENTION'] (90 days by default). Encrypt them with PGJOBS['ENCRYPT'], or "
    "expire them sooner with PGJOBS['JOB_RETENTION'], which takes task names."
)


class Command(PrintingCommand):
    help = "Report, task by task, what behaves differently when Celery tasks run as jobs."

    # Skip the system checks: the report is for a project that may not pass them yet.
    requires_system_checks: Any = []  # noqa: RUF012

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--app",
            help="The Celery app, as for the celery command. Defaults to PGJOBS['CELERY_APP'], "
            "or else to the app that the project imports.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        if find_spec("celery") is None:
            raise CommandError("There is nothing to report: Celery is not installed.")
        from ...celery.moving.differences import (  # noqa: PLC0415
            EXPLANATIONS,
            PGJOBS_WORKER_EXPLANATIONS,
            compare_app,
            compare_tasks,
        )

        try:
            app = _load_app(options["app"] or get_settings().celery_app)
            tasks = compare_tasks(app)
            general = list(compare_app(app))
        except ImproperlyConfigured as error:
            raise CommandError(str(error)) from None
        kinds = {difference.kind for task in tasks for difference in task.differences}
        kinds |= {difference.kind for difference in general}
        explained = {kind: text for kind, text in EXPLANATIONS.items() if kind in kinds}
        if options["json"]:
            report = {"tasks": [*map(asdict, tasks)], "all_tasks": [*map(asdict, general)]}
            self.stdout.write(as_json(report | {"explanations": explained, "history": _HISTORY}))
            return
        rows = [(task.name, task.queue, _describe(task.differences)) for task in tasks]
        write_table(self.stdout, ("TASK", "QUEUE", "DIFFERENCES"), rows)
        self.stdout.write(f"\n{fill(_HISTORY, width=100)}")
        for heading, is_pgjobs_worker_only in _SECTIONS.items():
            section = [
                kind
                for kind in explained
                if (kind in PGJOBS_WORKER_EXPLANATIONS) == is_pgjobs_worker_only
            ]
            self.stdout.write(f"\n{heading}\n\n")
            shared = _describe(
                [difference for difference in general if difference.kind in section]
            )
            lines = [f"All tasks: {one_line(shared)}"] if shared else []
            lines += [f"{kind}: {explained[kind]}" for kind in section]
            for line in lines or ["No differences were found."]:
                self.stdout.write(fill(line, width=100, subsequent_indent="    "))


def _load_app(name: str | None) -> Any:
    from celery.app.utils import find_app  # noqa: PLC0415

    from ...celery import internals, loading  # noqa: PLC0415

    try:
        app = find_app(name) if name else loading.find_app()
    except (AttributeError, ImportError, ValueError) as error:
        raise CommandError(f"Could not load the Celery app {name!r}: {error}") from None
    # Celery creates an app named "default" if it is asked for one before the project has any.
    app = app or next(
        (candidate for candidate in internals.list_apps() if candidate.main != "default"), None
    )
    if not hasattr(app, "send_task"):
        raise CommandError("No Celery app was found. Name it with --app, such as shop.celery.")
    internals.import_tasks(app)
    return app


def _describe(differences: list[Difference]) -> str | None:
    texts = (
        f"{difference.kind} ({difference.cause})" if difference.cause else difference.kind
        for difference in differences
    )
    return ", ".join(texts) or None
