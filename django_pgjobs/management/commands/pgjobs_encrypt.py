"""``manage.py pgjobs_encrypt``: encrypt stored arguments with the newest key."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...administration.reencryption import reencrypt
from ...conf import get_settings
from ...definitions.arguments.encryption import new_key
from ...exceptions import OperationError
from ..answers import add_json_option, write_answer
from ..preflight import require_schema
from ..shard_command import ShardCommand


class Command(ShardCommand):
    """Rotate the key of encrypted arguments."""

    help = "Encrypt stored arguments with the first key, so that the others can be removed."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--new-key", action="store_true", help="Only print a new key, for the settings."
        )
        add_json_option(parser)

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return {} if options["new_key"] else super().divide(options)

    def handle(self, *args: Any, **options: Any) -> None:
        if options["new_key"]:
            self.stdout.write(new_key())
            return
        settings = get_settings()
        if not settings.encryption_keys:
            raise CommandError(
                "PGJOBS['ENCRYPTION_KEYS'] is empty. pgjobs_encrypt --new-key prints a key."
            )
        require_schema(settings.database)
        try:
            done = reencrypt()
        except OperationError as error:
            raise CommandError(str(error)) from None
        write_answer(self.stdout, done, [f"encrypted anew: {done.changed}"], options)
        if done.unreadable:
            raise CommandError(
                f"Other keys are still needed: {done.unreadable} jobs and schedules cannot be "
                "decrypted with those in the settings. Put the old key behind the new one, and "
                "run this again."
            )
        if done.busy:
            raise CommandError(
                f"Other keys are still needed: {done.busy} were busy. Run this again."
            )
