"""``manage.py pgjobs_why``: print why a job does not run, and what to do."""

from __future__ import annotations

import dataclasses
import json
from argparse import ArgumentParser
from typing import Any

from ...conf import get_settings
from ...observability.diagnosis import diagnose
from ..answers import printable
from ..arguments import identifier
from ..preflight import require_schema
from ..shard_command import ShardCommand


class Command(ShardCommand):
    """Print the diagnosis of a job."""

    help = "Say why a job does not run, and what to do about it."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("id", type=identifier, help="Of the job.")
        parser.add_argument("--json", action="store_true", help="Print JSON, for programs.")

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return self.divide_jobs(options)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        diagnosis = diagnose(options["id"])
        if options["json"]:
            self.stdout.write(json.dumps(dataclasses.asdict(diagnosis), indent=2))
            return
        for reason in diagnosis.reasons:
            self.stdout.write(printable(reason))
