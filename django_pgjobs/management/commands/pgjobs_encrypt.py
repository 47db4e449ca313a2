"""``manage.py pgjobs_encrypt``: encrypt stored values with the newest key."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_settings
from ...definitions.privacy.encryption import new_key
from ...definitions.privacy.keys import list_derived_keys
from ...monitoring.database.schema import require_schema
from ...operations.privacy.reencryption import EncryptionSurvey, reencrypt, survey_encryption
from ..interaction import showing_progress
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = "Re-encrypt stored values with the first key, so that the other keys can be removed."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--new-key", action="store_true", help="Print a new key and exit.")
        parser.add_argument(
            "--derived-keys",
            action="store_true",
            help="Print the keys that are derived from SECRET_KEY and its fallbacks, and exit.",
        )
        parser.add_argument(
            "--dry-run",
            action="store_true",
            help="List the readable arguments and the keys in use, and change nothing.",
        )

    def divide(self, options: dict[str, Any]) -> dict[str, dict[str, Any]]:
        return {} if options["new_key"] or options["derived_keys"] else super().divide(options)

    def handle(self, *args: Any, **options: Any) -> None:
        if options["new_key"]:
            self.stdout.write(new_key())
        elif options["derived_keys"]:
            if not (keys := list_derived_keys()):
                raise CommandError("SECRET_KEY is empty, so no key is derived from it.")
            self.stdout.write("\n".join(keys))
        elif options["dry_run"]:
            self._survey(options)
        else:
            self._encrypt(options)

    def _survey(self, options: dict[str, Any]) -> None:
        require_schema(get_settings().database)
        with showing_progress(self.stderr, "Nothing was changed."):
            survey = survey_encryption()
        self.write(survey, _describe(survey), options)
        for problem in survey.lost_files:
            self.warn(problem)
        _require_decryptable(survey.unreadable, survey.missing_keys)

    def _encrypt(self, options: dict[str, Any]) -> None:
        require_schema(get_settings().database)
        with showing_progress(self.stderr, "Keep the old keys, and run the command again."):
            result = reencrypt()
        counts = {
            name: getattr(result, name) for name in ("changed", "unreadable", "busy", "lost_files")
        }
        self.write(counts, [f"re-encrypted: {result.changed}"], options)
        for problem in result.lost_files:
            self.warn(f"{problem} If you restore it, run this command again with the old key.")
        if result.readable:
            jobs = {argument.job for argument in result.readable}
            self.warn(f"{len(jobs)} job name(s) have readable arguments. --dry-run lists them.")
        _require_decryptable(result.unreadable, result.missing_keys)
        if result.busy:
            raise CommandError(
                f"Other keys are still needed: {result.busy} jobs and schedules were locked or "
                "new. Run this command again."
            )


def _require_decryptable(unreadable: int, missing_keys: list[str]) -> None:
    if not unreadable:
        return
    problem = f"{unreadable} jobs and schedules can't be decrypted with the configured keys."
    if not missing_keys:
        raise CommandError(f"{problem} No key is missing: their values or tenants were changed.")
    raise CommandError(
        f"Other keys are still needed: {problem} Add the old key (id {', '.join(missing_keys)}) "
        "after the new one in PGJOBS['ENCRYPTION_KEYS'], or the old SECRET_KEY to its fallbacks, "
        "and run this command again."
    )


def _describe(survey: EncryptionSurvey) -> Iterator[str]:
    yield f"would re-encrypt: {survey.outdated}"
    for position, key_id in enumerate(survey.keys, 1):
        state = "in use" if key_id in survey.keys_in_use else "unused"
        yield f"key {key_id} (number {position}): {state}"
    for key_id in survey.missing_keys:
        yield f"key {key_id}: missing"
    for job, rows in survey.plain.items():
        yield f"{job}: {rows} plain row(s) to encrypt"
    for readable in survey.readable:
        yield (
            f"{readable.job}: {readable.argument} stays readable in {readable.rows} row(s): "
            f"{readable.reason}"
        )
    yield "Errors, progress, meta, tags and keys are never encrypted."
