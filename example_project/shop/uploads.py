"""Read a CSV file as spreadsheets and people save it, or reject it with the reason."""

from __future__ import annotations

import codecs
import csv
import io
import re
from collections.abc import Iterator

from django.core.exceptions import ValidationError

#: The required columns, and the longest cell in each. The limits keep a job's arguments small.
COLUMNS = {"sku": 20, "name": 100, "price": 20}


def read_products(content: bytes) -> list[dict[str, str]]:
    """Return the required cells of each row. The import's jobs validate their values."""
    products: dict[str | int, dict[str, str]] = {}
    for number, row in _read_rows(_decode(content)):
        product = {name: " ".join(row.get(name, "").split()) for name in COLUMNS}
        if any(len(product[name]) > longest for name, longest in COLUMNS.items()):
            raise ValidationError(f"Line {number} has a cell that is too long.")
        if product["sku"] in products:
            raise ValidationError(f"Line {number} repeats the SKU {product['sku']}.")
        products[product["sku"] or number] = product | {"price": _plain(product["price"])}
    if not products:
        raise ValidationError("The file has no products.")
    return list(products.values())


def _decode(content: bytes) -> str:
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_utf16 else "utf-8-sig", errors="replace")
    # Older encodings can't be told apart, so a guess could garble names.
    if "\ufffd" in text or "\0" in text:
        raise ValidationError('Save the file as "CSV UTF-8".')
    return text


def _read_rows(text: str) -> Iterator[tuple[int, dict[str, str]]]:
    header, rows = _find_table(text)
    # A comma at the end of every row is harmless. A row that is longer than the others has
    # probably been shifted by a price such as 1,249.90.
    width = max(len(header), min(map(len, rows.values()), default=0))
    for number, cells in rows.items():
        row = dict(zip(header, cells, strict=False))
        if len(cells) > width or any(cells[len(header) :]) or row.get(""):
            raise ValidationError(f"Line {number} has more cells than the header has columns.")
        yield number, row


def _find_table(text: str) -> tuple[list[str], dict[int, list[str]]]:
    """Return the header, which may follow a title, and the rows below it by line number."""
    for delimiter in ",;\t|":
        file = io.StringIO(text, newline="")
        reader = csv.reader(file, delimiter=delimiter, skipinitialspace=True, strict=True)
        header: list[str] = []
        rows: dict[int, list[str]] = {}
        try:
            for cells in reader:
                names = [cell.strip().lower() for cell in cells]
                if header and any(names):
                    rows[reader.line_num] = cells
                elif all(names.count(name) == 1 for name in COLUMNS):
                    header = names
        except csv.Error as error:
            if header:
                raise ValidationError(f"Line {reader.line_num} is not CSV: {error}.") from None
        if header:
            return header, rows
    raise ValidationError(f"The header must have each of these once: {', '.join(COLUMNS)}.")


def _plain(price: str) -> str:
    """Turn 1,249.90 or 1.249,90 into 1249.90. An ambiguous 1,249 stays, and is reported later."""
    found = re.fullmatch(r"(\d+|\d{1,3}(?:[.,' ]\d{3})+)[.,](\d\d?)", price)
    return re.sub(r"\D", "", found[1]) + "." + found[2] if found else price
