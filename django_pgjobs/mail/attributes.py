"""Decide whether an email may go out without an attribute that couldn't be queued.

Only plain data is stored with a queued email, so an attribute such as ``message.request`` is
dropped. If the backend that delivers the email reads one, serialization.py asks ``is_required``.
"""

from __future__ import annotations

import inspect
import re
from fnmatch import fnmatchcase
from traceback import walk_stack
from typing import Final

from ..conf import PgJobsSettings, get_settings

#: django-sendgrid-v5 reads these objects.
SENDGRID_ATTRIBUTES: Final = ("personalizations", "mail_settings", "tracking_settings")

_ENCRYPTION: Final = re.compile("encrypt|cipher|pgp|gpg|gnupg|smime", re.IGNORECASE)


def is_required(name: str) -> bool:
    """Return whether an email must not be sent without an attribute that its backend wants."""
    patterns = get_settings().email_required_attributes
    for pattern in (*SENDGRID_ATTRIBUTES, *patterns):
        if fnmatchcase(name.lower(), pattern.lower()):
            return True
    if patterns != PgJobsSettings().email_required_attributes:
        # The project has chosen its own list, so don't guess.
        return False
    # A backend that encrypts may use any attribute to find its key, and fall back to plaintext.
    # Failing is safer: a dead job can be redriven, but a plaintext email can't be recalled.
    return _may_backend_encrypt()


def _may_backend_encrypt() -> bool:
    """Return whether the calling backend seems to encrypt, judging by the names in its code.

    This looks at each function on the stack between the delivery job and the attribute lookup.
    """
    for frame, _ in walk_stack(inspect.currentframe()):
        module = frame.f_globals.get("__name__", "")
        if module == f"{__package__}.delivery":
            break
        names = (module, frame.f_code.co_qualname, *frame.f_code.co_names)
        if module != __name__ and any(map(_ENCRYPTION.search, names)):
            return True
    return False
