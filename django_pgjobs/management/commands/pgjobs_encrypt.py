"""``manage.py pgjobs_encrypt``: encrypt stored values with the newest key."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...administration.privacy.reencryption import reencrypt
from ...conf import get_settings
from ...definitions.arguments.encryption import new_key
from ...observability.database.schema import require_schema
from ..interaction import showing_progress
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = (
        "Re-encrypt stored values with the first key in PGJOBS['ENCRYPTION_KEYS'], so that the "
        "other keys can be removed."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--new-key", action="store_true", help="Print a new key and exit.")

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return {} if options["new_key"] else super().divide(options)

    def handle(self, *args: Any, **options: Any) -> None:
        if options["new_key"]:
            self.stdout.write(new_key())
            return
        settings = get_settings()
        if not settings.encryption_keys:
            raise CommandError(
                "PGJOBS['ENCRYPTION_KEYS'] is empty. Generate a key with pgjobs_encrypt --new-key."
            )
        require_schema(settings.database)
        with showing_progress(self.stderr, "Keep the old keys, and run the command again."):
            done = reencrypt()
        self.write(done, [f"re-encrypted: {done.changed}"], options)
        for problem in done.lost_files:
            self.warn(f"{problem} If you restore it, run this command again with the old key.")
        if done.unreadable:
            raise CommandError(
                f"Other keys are still needed: {done.unreadable} jobs and schedules can't be "
                "decrypted with the configured keys. Add the old key after the new one in "
                "PGJOBS['ENCRYPTION_KEYS'], and run this command again."
            )
        if done.busy:
            raise CommandError(
                f"Other keys are still needed: {done.busy} jobs and schedules were locked or new. "
                "Run this command again."
            )
