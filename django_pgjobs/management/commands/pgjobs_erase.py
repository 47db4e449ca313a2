"""``manage.py pgjobs_erase``: remove a person's or a tenant's data from the job tables.

Each value of ``--tag``, ``--argument`` or ``--text`` becomes a ``Person`` of its own, and a job is
erased if it matches any of them. With ``--text -``, a list of texts is read from standard input.
It may be a spreadsheet export, so it is reviewed first: erasing a heading such as "Email" would
erase other people's jobs.

``prepare`` runs once, and turns the options into persons. It changes nothing, but searches with
``preview`` to catch mistakes in them. ``handle`` then erases the persons on each shard.
"""

from __future__ import annotations

import re
from argparse import ArgumentParser, ArgumentTypeError
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from django.core.management.base import CommandError
from django.db import DatabaseError

from ...arguments.typed_text import read_alternatives
from ...definitions.registry import registry
from ...exceptions import OperationError, ShardUnavailable
from ...monitoring.database.schema import require_schema
from ...operations.actions.erasure import Erasure, ErasurePreview, Person, erase, preview
from ...operations.actions.erasure_list import (
    ErasureList,
    ListReview,
    find_lines_to_check,
    parse_erasure_list,
)
from ...operations.actions.reasons import check_reason
from ...operations.actions.tenant_erasure import erase_tenant, preview_tenant
from ...operations.privacy.blanks import find_blanks, is_blank_tag
from ...operations.privacy.task_search import task_parameter_names
from ...parsing import ParseError, parse_integer, parse_list
from ...parsing.suggestions import nearest
from ..arguments import tenant
from ..interaction import add_no_input_option, shell_user, showing_progress
from ..options import Many
from ..shard_command import ShardCommand, chosen_shards
from ..standard_input import add_encoding_option, read_lines

#: Matches an id or an email address, but not the parts of a name or a postal address.
_IDENTIFIER: Final = re.compile(r"(?=.*[\d@])\S+")

_NOTHING_MATCHED: Final = (
    "Nothing matched. Tags, argument names and most argument values are case-sensitive: compare "
    "them with a job in pgjobs_show, or try --text, which ignores case and also finds the "
    "unnamed arguments of Celery tasks. The jobs may also be erased already, or past the "
    "retention period."
)


class Command(ShardCommand):
    help = (
        "Erase a person's or a tenant's data from jobs, schedules and the audit log, and cancel "
        "their unfinished jobs."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        # Personal data can contain commas. See _split_at_commas.
        many: dict[str, Any] = {"action": Many, "split": False, "may_be_empty": True}
        parser.add_argument(
            "--tag",
            **many,
            may_be_blank=True,
            help="Match jobs with this tag, such as customer:42.",
        )
        parser.add_argument(
            "--argument",
            **many,
            type=argument,
            metavar="NAME=VALUE",
            help="Match jobs with this argument, such as customer_id=42.",
        )
        parser.add_argument(
            "--text",
            **many,
            may_be_blank=True,
            type=str,
            help="Match any value with this text, such as an email address. Use - to read "
            "lines from standard input, which keeps them out of the process list.",
        )
        parser.add_argument(
            "--tenant",
            type=tenant,
            help="Erase all jobs and schedules of the tenant with this id, UUID, name or key. "
            "Can't be combined with the options above.",
        )
        parser.add_argument(
            "--confirm-line",
            action=Many,
            may_be_empty=True,
            type=parse_integer,
            metavar="NUMBER",
            help="Erase what this line of the list matches, even if it may be a heading.",
        )
        parser.add_argument(
            "--reason", default="", help="A reason for the audit log. Don't name the person."
        )
        parser.add_argument("--dry-run", action="store_true", help="Only count the matches.")
        parser.add_argument(
            "--all-files",
            action="store_true",
            help="Also delete argument files that may be another installation's, as after a "
            "restore. Never use this in a copy of the database.",
        )
        add_encoding_option(parser)
        add_no_input_option(parser)

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        check_reason(options["reason"])
        if options["tenant"] is not None:
            _refuse_other_selectors(options)
            return options | {"skipped_values": ()}
        persons, blank_options = _read_persons(options)
        erasure_list = _read_list(options, may_be_empty=bool(persons))
        if erasure_list and not erasure_list.entries:
            blank_options.append("text")
        for name in blank_options:
            self.warn(f"A value of --{name} is blank or null, and is skipped.")
        with showing_progress(self.stderr, "Nothing was changed."):
            for warning in _find_misspellings(persons):
                self.warn(warning)
            _refuse_unreadable_arguments(persons)
            if erasure_list:
                persons += self._review(erasure_list, persons, chosen_shards(options))
            if not persons:
                # Without any value, Person() raises the error that asks for one.
                persons = [Person()]
            persons = _split_at_commas(persons)
        return options | {"persons": persons, "skipped_values": tuple(blank_options)}

    def _review(
        self, erasure_list: ErasureList, other_persons: list[Person], aliases: list[str]
    ) -> list[Person]:
        """Show the matches of each line of a list, and return the persons to erase.

        Args:
            other_persons: those that the other options name.
            aliases: the shards to search.

        Raises:
            CommandError: a line may be a heading or a title, or has several columns.
        """
        persons_by_line = erasure_list.entries
        try:
            # This searches all shards for each line's text.
            review = ListReview(erasure_list, other_persons, aliases)
        except (DatabaseError, OperationError, ShardUnavailable):
            # Without the search, go on only if no line needs a review.
            if unchecked_lines := find_lines_to_check(erasure_list):
                numbers = ", ".join(map(str, unchecked_lines))
                self.warn(
                    f"Nothing was changed, because these lines can't be checked: {numbers}. "
                    "If they name people, pass them to --confirm-line."
                )
                raise
            # The erasure itself reports the error, after it has erased what it can reach.
            return list(persons_by_line.values())
        for number in erasure_list.skipped:
            self.warn(f"Line {number} is a heading or a placeholder, and is skipped.")
        for number in persons_by_line:
            # ``style_func=str`` prints it without the color of an error.
            self.stderr.write(
                f"Matches of line {number}: {len(review.matches[number]):,}", style_func=str
            )
        review.check_columns()
        review.check_entries()
        if review.unmatched:
            numbers = ", ".join(map(str, review.unmatched))
            if not all((persons_by_line[line].text or "").isascii() for line in review.unmatched):
                self.warn("With a wrong --encoding, names with accents match nothing.")
            self.warn(f"These lines of the input match no job or schedule: {numbers}.")
        return list(persons_by_line.values())

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        if options["dry_run"] or self.is_interactive(options):
            previewed = self._preview(options)
            count = previewed.jobs + previewed.schedules
            cancelled = [f"would cancel: {job}" for job in previewed.cancelled]
            if options["dry_run"]:
                summary = {"matching": count, "cancelled": previewed.cancelled}
                self.write(summary, [f"would erase: {count}", *cancelled], options)
                return
            for line in cancelled:
                self.warn(line)
            self.ask(f"Matching jobs and schedules: {count:,}. Permanently erase the data?")
        is_for_tenant = options["tenant"] is not None
        keywords = {"reason": options["reason"], "all_files": options["all_files"]}
        with showing_progress(self.stderr, "The erasure is incomplete. Run the command again."):
            if is_for_tenant:
                erasure = erase_tenant(shell_user(), options["tenant"], **keywords)
            else:
                erasure = erase(shell_user(), *options["persons"], **keywords)
        result = replace(erasure, skipped_values=options["skipped_values"])
        self.write(result, _format_erasure(erasure), options)
        # Nothing matched if the result is empty, apart from what couldn't be searched.
        has_no_matches = replace(erasure, undecoded=[], unreached=[]) == Erasure()
        # At a terminal, the preview has already said so.
        if has_no_matches and not (is_for_tenant or self.is_interactive(options)):
            self.warn(_NOTHING_MATCHED)
        self._warn_of_leftovers(erasure)
        self._require_complete(erasure)

    def _preview(self, options: dict[str, Any]) -> ErasurePreview:
        """Find the jobs and schedules to erase, and warn of what would be left."""
        if options["tenant"] is not None:
            return preview_tenant(shell_user(), options["tenant"])
        with showing_progress(self.stderr, "Nothing was changed."):
            previewed = preview(*options["persons"])
        # A tenant's key is the string, such as an email address, that its id stands for.
        if previewed.tenant_keys:
            self.warn(f"Jobs that would lose only their tenant's key: {previewed.tenant_keys:,}.")
        if previewed.records:
            self.warn(
                "Other records that would lose the text, such as batch names and audit log "
                f"entries: {previewed.records:,}."
            )
        # An uncertain match may be someone else's data, so it is reported but not erased.
        if doubts := previewed.uncertain + previewed.uncertain_records:
            self.warn(_describe_doubts(doubts))
        elif not (previewed.jobs or previewed.tenant_keys or previewed.records):
            self.warn(_NOTHING_MATCHED)
        return previewed

    def _warn_of_leftovers(self, result: Erasure) -> None:
        """Warn of data that may remain."""
        # The error names the first.
        for problem in result.lost_files[1:]:
            self.warn(problem)
        if result.tenant_keys:
            self.warn(
                f"Jobs that lost only their tenant's key: {result.tenant_keys:,}. To erase all of "
                "a tenant's jobs, use --tenant."
            )
        if result.unreached:
            self.warn(
                f"Not searched: {', '.join(result.unreached)}. Erase the data there yourself."
            )

    def _require_complete(self, result: Erasure) -> None:
        """Raise CommandError if the operator has to do more to finish the erasure."""
        if result.lost_files:
            raise CommandError(
                f"{result.lost_files[0]} A lost file can't be searched. Restore it, or delete its "
                "job with pgjobs_purge, and run this command again."
            )
        if result.unreadable:
            raise CommandError(
                f"{len(result.unreadable)} jobs and schedules, such as {result.unreadable[0]}, "
                "can't be decrypted and were not searched. Run this command again with their key."
            )
        if result.running:
            ids = ", ".join(map(str, result.running))
            raise CommandError(
                f"These jobs were not erased: {ids}. Each is running and was asked to stop, or is "
                "locked by another transaction and may still run. Run this command again."
            )
        if result.kept_files:
            raise CommandError(
                f"The jobs were erased, but not files such as {result.kept_files[0]}, which may "
                "be another installation's. In a copy of the database, leave them. After a "
                "restore or a move, run this command again with --all-files."
            )
        if result.undecoded:
            raise CommandError(
                f"{len(result.undecoded)} Celery tasks, such as {result.undecoded[0]}, can't be "
                "decoded and were searched only as raw text. Run this command again with their "
                "serializer, or delete them with pgjobs_purge. --json lists them all."
            )
        if result.declared:
            raise CommandError(
                f"These schedules are declared in code: {', '.join(result.declared)}. Change or "
                "remove them there, run migrate, and run this command again."
            )
        if doubts := result.uncertain + result.uncertain_records:
            raise CommandError(_describe_doubts(doubts))


def _refuse_other_selectors(options: dict[str, Any]) -> None:
    for name in ("tag", "argument", "text", "confirm_line"):
        if options[name]:
            raise CommandError(
                f"--tenant can't be combined with --{name.replace('_', '-')}. It erases all of a "
                "tenant's jobs, and doesn't narrow the other options. Nothing was changed."
            )


def _describe_doubts(names: list[str]) -> str:
    return (
        f"Doubtful matches are left alone: {len(names):,}, such as {', '.join(names[:5])}. They "
        "have the text inside a longer one or split differently, have the value in an object's "
        "id or among other people's, have it under an unknown name or in a cursor, "
        "descend from a tagged job through a unique job, or are keys that an operator has "
        "configured and only this person's jobs had. Look at them in the admin, and "
        "erase this person's with another --argument, a longer --text or the text as it is "
        "stored, or delete them with pgjobs_purge. If the rest are other people's, you are done."
    )


def _read_persons(options: dict[str, Any]) -> tuple[list[Person], list[str]]:
    """Return a person for each option value, and the names of the options with blank values."""
    # The keyword arguments of each Person.
    all_attributes: list[dict[str, Any]] = []
    for tag in options["tag"]:
        all_attributes.append({"tag": "" if tag is None else tag})
    for arguments in options["argument"]:
        all_attributes += [{"arguments": {name: value}} for name, value in arguments.items()]
    for text in options["text"]:
        if text != "-":
            all_attributes.append({"text": text.strip()})
    persons = []
    blank_options = []
    for attributes in all_attributes:
        if blanks := find_blanks(**attributes, from_command=True):
            blank_options += blanks
        else:
            persons.append(Person(**attributes))
    if any(_has_blank_part(person.tag) for person in persons):
        blank_options.append("tag")
    return persons, blank_options


def _has_blank_part(tag: str | None) -> bool:
    """Return whether any of several comma-separated tags is blank."""
    return any(is_blank_tag(piece, from_command=True) for piece in _split_if_list(tag))


def _split_if_list(value: object) -> list[str]:
    """Return the pieces between a value's commas, or none unless it is text with a comma."""
    return parse_list(value) if isinstance(value, str) and "," in value else []


def _read_list(options: dict[str, Any], *, may_be_empty: bool) -> ErasureList | None:
    """Read the list on standard input. Return None unless ``--text -`` was given."""
    confirmed = options["confirm_line"]
    if "-" not in options["text"]:
        if confirmed:
            raise CommandError("--confirm-line needs a list. Pass one with --text -.")
        return None
    prompt = "Texts to erase, one per line. End with an empty line:"
    lines = read_lines(prompt, options["encoding"], until_empty_line=True)
    return parse_erasure_list(lines, confirmed=confirmed, may_be_empty=may_be_empty)


def _find_misspellings(persons: list[Person]) -> Iterator[str]:
    """Yield a warning for each argument name or tag that matches nothing, and looks misspelled.

    The result wouldn't show such a mistake if another option matches some jobs.
    """
    parameters = {name for job in registry for name in job.call_signature.parameters}
    parameters |= {name for job in registry for name in task_parameter_names(job.name)}
    for person in persons:
        for name in person.arguments.keys() - parameters:
            # Warn only if nothing matches, because the name may be that of a field in a dataclass
            # or another object that is passed as an argument.
            if (suggestion := nearest(name, parameters)) and not _matches_anything(person):
                yield f"No job declares the argument {name!r}. Did you mean {suggestion!r}?"
        tag = person.tag
        if not tag or tag == tag.lower() or _matches_anything(person):
            continue
        if suggestion := _find_lowercase_tag(tag):
            yield f"No job has the tag {tag!r}. Did you mean {suggestion!r}?"


def _refuse_unreadable_arguments(persons: list[Person]) -> None:
    """Raise CommandError for a value that matches nothing, and that its parameter can't take.

    An ambiguous date such as 03/04/1990 would otherwise be searched for as text.
    """
    for person in persons:
        for name, value in person.arguments.items():
            error = _find_parse_error(name, value) if isinstance(value, str) else None
            # A value with commas may be a list, which _split_at_commas() reports.
            parts = [person, *_split_person(person)]
            if error and not any(map(_matches_anything, parts)):
                raise CommandError(f"--argument {name}: {error} Nothing was changed.")


def _find_parse_error(name: str, text: str) -> ParseError | None:
    """Return why the jobs with this parameter all refuse the text, or else None."""
    error = None
    for job in registry:
        if name in job.call_signature.parameters:
            try:
                read_alternatives(job.annotation_source(name), name, text)
            except ParseError as caught:
                error = caught
            else:
                return None
    return error


def _find_lowercase_tag(tag: str) -> str | None:
    """Return a tag that jobs have, such as "user:Ann" or "user:ann" for "User:Ann"."""
    kind, colon, value = tag.partition(":")
    for spelling in dict.fromkeys([kind.lower() + colon + value, tag.lower()]):
        if _matches_anything(Person(tag=spelling)):
            return spelling
    return None


def _split_at_commas(persons: list[Person]) -> list[Person]:
    """Return the persons, and one more for each part of a tag such as "user:1,user:2".

    A value with commas may be one value or a list. It counts as one if it matches as a whole.

    Raises:
        CommandError: an argument or a text seems to be several values. Splitting ``1,317`` on a
            guess could erase other people's data.
    """
    result = []
    for person in persons:
        result.append(person)
        parts = _split_person(person)
        if not parts or _matches_anything(person):
            continue
        if person.tag:
            result += parts
        elif any(map(_matches_anything, parts)):
            option = "--text" if person.text else "--argument"
            raise CommandError(
                f"A value of {option} matches nothing as a whole, but parts of it between commas "
                f"do. Nothing was changed. For several values, repeat {option}."
            )
    return result


def _matches_anything(person: Person) -> bool:
    """Search all jobs and schedules for one person. This is as slow as a dry run."""
    return bool(preview(person).jobs)


def _split_person(person: Person) -> list[Person]:
    """Split a person's value at its commas, and return a person for each part.

    Each of this command's persons has a single value: a tag, one argument or a text.
    """
    if person.arguments:
        ((argument_name, value),) = person.arguments.items()
    else:
        argument_name = ""
        value = person.tag or person.text
    pieces = _split_if_list(value)
    # Split any tag, but another value only if each piece looks like an id or an email address.
    if not person.tag and not all(map(_IDENTIFIER.fullmatch, pieces)):
        return []
    parts = []
    for piece in pieces:
        # Skip a piece that Person refuses, such as a text that is too short.
        with suppress(OperationError):
            if argument_name:
                # A piece may have its own name, as in "id=1,other_id=2".
                has_name = piece.find("=") > 0
                assignment = piece if has_name else f"{argument_name}={piece}"
                parts.append(Person(arguments=argument(assignment)))
            elif not person.tag:
                parts.append(Person(text=piece))
            elif not is_blank_tag(piece, from_command=True):
                parts.append(Person(tag=piece))
    return parts


def _format_erasure(erasure: Erasure) -> Iterator[str]:
    yield f"jobs erased: {erasure.jobs}"
    yield f"attempts erased: {erasure.attempts}"
    yield f"schedules deleted: {erasure.schedules}"
    yield f"audit log entries erased: {erasure.entries}"
    if erasure.records:
        yield f"other records erased: {erasure.records}"
    yield from (f"file kept: {name}" for name in erasure.kept_files)


def argument(value: str | tuple[str, Any] | Mapping[str, Any]) -> dict[str, Any]:
    """Parse ``--argument``. From Python, it can also be a pair or a dict."""
    if not isinstance(value, str):
        return dict(value) if isinstance(value, Mapping) else dict([value])
    name, equals, text = value.partition("=")
    if not (name.strip() and equals):
        raise ArgumentTypeError(f"must be NAME=VALUE, such as customer_id=42, not {value!r}")
    return {name.strip(): text}
