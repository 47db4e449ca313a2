"""A fake shipping API, with one carrier per country."""

from __future__ import annotations

import logging
from typing import Final
from zlib import crc32

from django.conf import settings

logger = logging.getLogger(__name__)

#: The countries that the shop ships to.
SERVED: Final = frozenset(
    {"AT", "CH", "DE", "DK", "ES", "FI", "FR", "IT", "JP", "MX", "NO", "PL", "SE"}
)


class NotDeliverable(Exception):
    """No carrier delivers to the address."""


def book(country: str, city: str, *, key: str) -> str:
    """Book a shipment and return its tracking number.

    Args:
        country: the customer's country code.
        city: the customer's city.
        key: an idempotency key. A second request with the same key returns the first booking.

    Raises:
        NotDeliverable: no carrier delivers there.
        ConnectionError: the carrier does not respond.
    """
    if country not in SERVED:
        raise NotDeliverable(f"No carrier delivers to {city}, {country}.")
    if country in settings.SHOP_OFFLINE_CARRIERS:
        logger.warning("request %s to the carrier for %s got no response", key, country)
        raise ConnectionError(f"The carrier for {country} is not responding.")
    return f"PKG-{crc32(key.encode()):010}"
