"""Decide whether an email may go out without an attribute that couldn't be queued."""

from __future__ import annotations

import inspect
import re
from fnmatch import fnmatchcase
from traceback import walk_stack
from typing import Final

from ..conf import PgJobsSettings, get_settings

#: django-sendgrid-v5 reads these objects.
OF_SENDGRID: Final = ("personalizations", "mail_settings", "tracking_settings")

_ENCRYPTION: Final = re.compile("encrypt|cipher|pgp|gpg|gnupg|smime", re.IGNORECASE)


def is_required(name: str) -> bool:
    """Return whether the attribute that the backend is looking for must not be left out."""
    patterns = get_settings().email_required_attributes
    if any(fnmatchcase(name.lower(), pattern.lower()) for pattern in (*OF_SENDGRID, *patterns)):
        return True
    is_declared = patterns != PgJobsSettings().email_required_attributes
    # Any attribute may lead to a key. A dead job can be redriven, but plaintext can't be recalled.
    return not is_declared and _may_backend_encrypt()


def _may_backend_encrypt() -> bool:
    """Return whether a function between the job and the lookup has a name for encryption."""
    for frame, _ in walk_stack(inspect.currentframe()):
        module = frame.f_globals.get("__name__", "")
        if module == f"{__package__}.delivery":
            break
        names = (module, frame.f_code.co_qualname, *frame.f_code.co_names)
        if module != __name__ and any(map(_ENCRYPTION.search, names)):
            return True
    return False
