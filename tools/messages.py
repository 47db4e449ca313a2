"""Translations: extract the package's strings, update the catalogs, and compile them.

    python -m tools.messages

GNU gettext, which Django's own command runs, need not be installed.
"""

from __future__ import annotations

import io
import sys
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from typing import Final

from babel.messages.catalog import Catalog, Message
from babel.messages.extract import DEFAULT_KEYWORDS, extract
from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po, write_po
from django.utils.translation.template import templatize

from django_pgjobs.utils.translation import CONTEXT

# Use the installed package: the wheel's tests have no source tree.
PACKAGE: Final = Path(str(files("django_pgjobs")))

#: A site may use a string of up to this many words with another meaning, so it gets our context.
SHORT_WORDS: Final = 4

_KEYWORDS: Final = (
    DEFAULT_KEYWORDS
    | {"gettext_noop": None}
    | {f"{name}_lazy": DEFAULT_KEYWORDS[name] for name in ("gettext", "ngettext", "pgettext")}
)


def main() -> int:
    """Bring every catalog up to date; return 1 if a translation is missing."""
    found = extract_messages()
    missing = 0
    for path in catalogs():
        catalog = read_catalog(path)
        catalog.update(found, no_fuzzy_matching=True)
        catalog.obsolete.clear()
        with path.open("wb") as file:
            write_po(file, catalog, width=99, sort_output=True, no_location=True)
        path.with_suffix(".mo").write_bytes(compiled(catalog))
        untranslated = untranslated_in(catalog)
        missing += len(untranslated)
        print(
            f"{path.relative_to(PACKAGE)}: {len(catalog)} texts, {len(untranslated)} to translate"
        )
    return int(missing > 0)


def catalogs() -> list[Path]:
    """Return the files of the translations, one for each language."""
    return sorted(PACKAGE.glob("locale/*/LC_MESSAGES/django.po"))


def read_catalog(path: Path) -> Catalog:
    """Return the translations into one language."""
    with path.open("rb") as file:
        return read_po(file, locale=path.parts[-3])


def compiled(catalog: Catalog) -> bytes:
    """Return the translations in the form that Django reads."""
    file = io.BytesIO()
    write_mo(file, catalog)
    return file.getvalue()


def untranslated_in(catalog: Catalog) -> list[str]:
    """Return the strings whose translation is missing or has different placeholders."""
    return [
        str(message.id)
        for message in catalog
        if message.id and (not _is_complete(message) or message.check(catalog))
    ]


def extract_messages() -> Catalog:
    """Return every translatable string in the package."""
    catalog = Catalog(charset="utf-8")
    for path in sorted(PACKAGE.rglob("*")):
        for line, message, comments, _ in _messages_of(path):
            context = CONTEXT if is_short(message) else None
            catalog.add(message, None, [(str(path), line)], (), comments, context=context)
    return catalog


def is_short(message: str | tuple[str, ...] | list[str]) -> bool:
    """Return whether a string, or its singular, needs our context."""
    singular = message if isinstance(message, str) else message[0]
    return len(singular.split()) <= SHORT_WORDS


def _messages_of(path: Path) -> Iterator[tuple[int, str | tuple[str, ...], list[str], str | None]]:
    if path.suffix not in {".py", ".html"}:
        return
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".html":
        # As in Django: what is left looks like Python, except for its indentation.
        text = "\n".join(line.strip() for line in templatize(text).splitlines())
    yield from extract("python", io.BytesIO(text.encode()), _KEYWORDS)


def _is_complete(message: Message) -> bool:
    """Return whether there is a translation, of each plural form if it has any."""
    strings = message.string if isinstance(message.string, (list, tuple)) else [message.string]
    return all(strings)


if __name__ == "__main__":
    sys.exit(main())
