"""``manage.py pgjobs_why``: explain why a job isn't running, and what to do."""

from __future__ import annotations

from argparse import ArgumentParser
from dataclasses import asdict
from typing import Any

from ...monitoring.database.schema import require_schema
from ...monitoring.diagnosis import diagnose
from ..arguments import add_ids_argument
from ..names import refuse_unknown_ids
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Explain why a job isn't running, and what to do about it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_ids_argument(parser, "One or more job ids.")

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        # Decide this before the ids are divided among shards, so that all print the same format.
        return options | {"is_list": len(options["id"]) > 1}

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        diagnoses = [diagnose(job_id, for_display=not options["json"]) for job_id in options["id"]]
        if options["is_list"]:
            lines = (
                f"{diagnosis.job_id}: {reason}"
                for diagnosis in diagnoses
                for reason in diagnosis.reasons
            )
            self.write([asdict(diagnosis) for diagnosis in diagnoses], lines, options)
        else:
            self.write(diagnoses[0], diagnoses[0].reasons, options)
        refuse_unknown_ids(
            [diagnosis.job_id for diagnosis in diagnoses if diagnosis.status is None]
        )
