"""Read a CSV file as spreadsheets and people save it, or reject it with the reason."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from typing import Any, Final, TypedDict
from unicodedata import normalize

from django import forms
from django.core.exceptions import ValidationError

#: The required columns, and the field that validates each.
COLUMNS: Final[dict[str, forms.Field]] = {
    "sku": forms.CharField(max_length=20),
    "name": forms.CharField(max_length=100),
    "price": forms.DecimalField(min_value=0, max_digits=8, decimal_places=2),
}


class Row(TypedDict):
    """A row of the file. ``first`` is the number of the first row that has its SKU."""

    number: int
    first: int
    cells: dict[str, str]


def read_products(content: bytes) -> list[Row]:
    """Return the required cells of each row. The import's jobs validate their values."""
    rows = []
    first_rows: dict[str, int] = {}
    for number, found in _read_rows(_decode(content)):
        cells = {name: " ".join(found.get(name, "").split()) for name in COLUMNS}
        cells["price"] = _plain(cells["price"])
        rows.append(
            Row(number=number, first=first_rows.setdefault(cells["sku"], number), cells=cells)
        )
    if not rows:
        raise ValidationError("The file has no products.")
    return rows


def clean_row(row: Row) -> dict[str, Any]:
    """Return a row's values, or raise an error that names the row and each invalid column."""
    values = {}
    errors = {}
    for column, field in COLUMNS.items():
        try:
            values[column] = field.clean(row["cells"][column])
        except ValidationError as error:
            errors[column] = " ".join(error.messages)
    if row["first"] != row["number"]:
        errors.setdefault("sku", f"Row {row['first']} has the same SKU.")
    if errors:
        raise ValidationError(
            [f"Row {row['number']}, {column}: {error}" for column, error in errors.items()]
        )
    return values


def _decode(content: bytes) -> str:
    text = content.decode(errors="replace")
    if re.search("[\ufffd\0]", text):
        # To guess another encoding would garble some names without an error.
        raise ValidationError('The file is not UTF-8. Save it as "CSV UTF-8".')
    # Files that were joined have a byte order mark each.
    text = text.replace("\ufeff", "")
    # An accent may be a character of its own. Such a SKU would become a second product.
    return normalize("NFC", text)


def _read_rows(text: str) -> Iterator[tuple[int, dict[str, str]]]:
    header, rows = _find_table(text)
    # A comma at the end of every row is harmless. A row that is longer than the others has
    # probably been shifted by a price such as 1,249.90.
    width = max(len(header), min(map(len, rows.values()), default=0))
    for number, cells in rows.items():
        row = dict(zip(header, cells, strict=False))
        # A column without a heading may have notes, but a number there may be a price's cents.
        is_shifted = re.fullmatch(r"[\d.]+\s*€?", row.get("", "").strip())
        if len(cells) > width or any(cells[len(header) :]) or is_shifted:
            raise ValidationError(f"Row {number} has more cells than the header has columns.")
        yield number, row


def _find_table(text: str) -> tuple[list[str], dict[int, list[str]]]:
    """Return the header, which may follow a title, and the rows below it by their numbers."""
    for delimiter in ",;\t|":
        # A spreadsheet doesn't show such a first line as a row.
        file = io.StringIO(re.sub(r"\Asep=.\r?\n", "", text), newline="")
        reader = csv.reader(file, delimiter=delimiter, skipinitialspace=True, strict=True)
        header: list[str] = []
        rows: dict[int, list[str]] = {}
        number = 0
        try:
            for number, cells in enumerate(reader, start=1):
                names = [cell.strip().lower() for cell in cells]
                if header and any(names):
                    rows[number] = cells
                elif all(names.count(name) == 1 for name in COLUMNS):
                    header = names
        except csv.Error as error:
            if header:
                raise ValidationError(f"Row {number + 1} is not CSV: {error}.") from None
        if header:
            return header, rows
    raise ValidationError(f"The header must have each of these once: {', '.join(COLUMNS)}.")


def _plain(price: str) -> str:
    """Turn 1,249.90 or 1.249,90 € into 1249.90. An ambiguous 1,249 is reported later."""
    price = re.sub(r" ?(€|EUR) ?", "", price)
    found = re.fullmatch(r"(-?)(\d+|\d{1,3}(?:[.,' ]\d{3})+)[.,](\d\d?)", price)
    return found[1] + re.sub(r"\D", "", found[2]) + "." + found[3] if found else price
