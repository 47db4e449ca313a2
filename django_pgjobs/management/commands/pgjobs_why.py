"""``manage.py pgjobs_why``: explain why a job isn't running, and what to do."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...conf import get_settings
from ...observability.diagnosis import diagnose
from ...observability.schema import require_schema
from ..arguments import identifier
from ..output import add_json_option, write_result
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Explain why a job isn't running, and what to do about it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("id", type=identifier, help="The job id.")
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        diagnosis = diagnose(options["id"])
        write_result(self.stdout, diagnosis, diagnosis.reasons, options)
