"""Store an email as text, without pickle.

The queue's email backend calls ``serialize``. The delivery job turns the text into a
``StoredMessage``, and passes that to the real backend.

SMTP backends send the *rendering*: the MIME data that ``message()`` returns. API backends read the
attributes, such as ``subject`` and ``attachments``. So both are stored. An attribute refers to the
MIME data where that has its content, so that an attachment takes up room only once.

An attribute that isn't plain data, such as a request, is *dropped*: only its name is stored. If
the backend then reads it, ``StoredMessage`` decides whether the email can still go out. A message
is *custom* if its class overrides ``message()``, for example to sign or encrypt it.

The stored text is base64 of the compressed data: one line of JSON, and then the MIME data. In the
JSON, a value is a scalar, or a list that starts with its kind: ``["tuple", "a", 1]`` is
``("a", 1)``, and ``["slice", 10, 20]`` is the bytes ``mime[10:20]``.
"""

from __future__ import annotations

import email.message
import email.policy
import json
import logging
import re
import zlib
from base64 import b64decode, b64encode, encodebytes
from collections.abc import Iterable, Mapping
from copy import copy
from datetime import date, datetime, time
from decimal import Decimal
from email.header import Header
from email.headerregistry import Address
from email.message import Message
from email.mime.base import MIMEBase
from fnmatch import fnmatchcase
from inspect import currentframe, getattr_static
from traceback import walk_stack
from typing import Any, Final
from uuid import UUID

import django
from django.core.mail import (
    EmailAlternative,
    EmailAttachment,
    EmailMessage,
    EmailMultiAlternatives,
)
from django.utils import timezone
from django.utils.functional import Promise

from ..conf import PgJobsSettings, get_settings
from ..exceptions import InvalidPayload

logger = logging.getLogger("django_pgjobs")

#: The attributes that Django renders.
_RENDERED_ATTRIBUTES: Final = (
    "subject",
    "body",
    "from_email",
    "to",
    "cc",
    "bcc",
    "reply_to",
    "extra_headers",
    "attachments",
    "alternatives",
    "content_subtype",
)
_HEADER_BY_ATTRIBUTE: Final = {
    "from_email": "From",
    "to": "To",
    "cc": "Cc",
    "reply_to": "Reply-To",
    "subject": "Subject",
}
#: The rendered attributes that aren't headers or addresses.
_CONTENT_ATTRIBUTES: Final = ("body", "attachments", "alternatives", "content_subtype")
_ANYMAIL_ATTRIBUTES: Final = (
    "envelope_sender",
    "esp_extra",
    "metadata",
    "send_at",
    "tags",
    "template_id",
    "merge_data",
    "track_clicks",
    "track_opens",
    "merge_global_data",
    "merge_headers",
    "merge_metadata",
)
_NOT_STORED: Final = ("connection", "anymail_status", "pgjobs_options")

#: The types that are stored as text, by name, and the functions that restore them.
_PARSERS: Final[dict[str, Any]] = {
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "Decimal": Decimal,
    "UUID": UUID,
    "bytes": b64decode,
}

#: Shorter text isn't worth a search in the MIME data.
_LONG_TEXT: Final = 10_000

#: django-sendgrid-v5 reads these objects.
SENDGRID_ATTRIBUTES: Final = ("personalizations", "mail_settings", "tracking_settings")

_ENCRYPTION: Final = re.compile("encrypt|cipher|pgp|gpg|gnupg|smime", re.IGNORECASE)


class DroppedAttribute(InvalidPayload, AttributeError):
    """A backend read an attribute that couldn't be stored. No retry will have it either."""


class _Missing:
    """Stands for the value of an attribute that a message doesn't have."""


class _LegacyMIME(MIMEBase):
    """Parsed MIME data with the interface that backends expect in Django 5.2."""

    def __init__(self, policy: Any = email.policy.compat32) -> None:
        email.message.Message.__init__(self, policy)

    def as_bytes(self, unixfrom: bool = False, policy: Any = None, linesep: str = "\n") -> bytes:
        return super().as_bytes(unixfrom, policy or self.policy.clone(linesep=linesep))


class StoredMessage(EmailMultiAlternatives):
    """A queued message. It keeps its sender's rendering, unless a backend changes its attributes.

    For example, a backend for a staging site may replace the recipients or prefix the subject.
    """

    def __init__(self, content: str) -> None:
        super().__init__()
        json_line, _, self._mime = zlib.decompress(b64decode(content)).partition(b"\n")
        stored = json.loads(json_line)
        self._recipients = _decode(stored["recipients"], self._mime)
        fields = {name: _decode(value, self._mime) for name, value in stored["attributes"].items()}
        fields["alternatives"] = [
            EmailAlternative(*pair) for pair in fields.get("alternatives", ())
        ]
        fields["attachments"] = [_restore_attachment(part) for part in fields["attachments"]]
        # The names of the dropped attributes, and whether the sender's class overrides message().
        # Mail from an older release has neither of these.
        self._dropped = stored.get("dropped", ())
        self._is_custom = stored.get("is_custom")
        vars(self).update(fields)
        # The attributes as they were queued, to detect what the backend changes.
        self._original = {name: copy(fields[name]) for name in _RENDERED_ATTRIBUTES}
        # For each dropped attribute that the backend has looked for, the recipients at that time.
        self._missed_attributes: dict[str, set[str]] = {}

    def __getattr__(self, name: str) -> Any:
        """Raise for a missing attribute. If it was dropped, first note that the backend asked."""
        if name not in vars(self).get("_dropped", ()):
            raise AttributeError(f"The queued email has no attribute {name!r}.")
        # Once Anymail has the provider's answer, a missing attribute can't change the email.
        is_answered = getattr(vars(self).get("anymail_status"), "status", None)
        if not is_answered and name not in self._missed_attributes:
            self._note_missed(name)
        raise DroppedAttribute(f"The email's {name!r} wasn't queued, because it isn't plain data.")

    def _note_missed(self, name: str) -> None:
        """Warn that the backend has looked for a dropped attribute, or raise if it is required."""
        # The settings say which attributes mail must not go out without. For those, an
        # AttributeError would let the backend use a default, and send a different message.
        if _is_required(name):
            raise InvalidPayload(
                f"The backend needs the email's {name}, which isn't plain data. Use plain "
                "data, or see PGJOBS['EMAIL_REQUIRED_ATTRIBUTES']."
            )
        self._missed_attributes[name] = set(self.addresses())
        logger.warning(
            "The email backend looked for the attribute %r, which wasn't queued because it "
            "isn't plain data. If mail must not go out without it, add it to "
            "PGJOBS['EMAIL_REQUIRED_ATTRIBUTES'].",
            name,
        )

    def raise_if_skipped_for_dropped(self, sent: int | None) -> None:
        """Raise InvalidPayload if a dropped attribute may be why the backend sent nothing."""
        if sent == 0 and self._missed_attributes:
            names = sorted(self._missed_attributes)
            raise InvalidPayload(
                f"The backend skipped the email after it looked for {names}, "
                "which couldn't be queued. Use plain data."
            )

    def changed_headers(self) -> list[str]:
        """Return the names of the headers that the backend has changed."""
        old = self._original["extra_headers"]
        new = self.extra_headers
        names = [name for name in {**old, **new} if old.get(name) != new.get(name)]
        for attribute, header in _HEADER_BY_ATTRIBUTE.items():
            if self._has_changed(attribute):
                names.append(header)
        return names

    def _has_changed(self, *names: str) -> bool:
        return any(getattr(self, name) != self._original[name] for name in names)

    def recipients(self) -> list[str]:
        """Return the addresses to deliver to.

        Raises:
            InvalidPayload: The backend removed one, perhaps because an attribute was dropped.
        """
        addresses = self.addresses()
        for name, earlier_addresses in self._missed_attributes.items():
            if not earlier_addresses.issubset(addresses):
                raise InvalidPayload(
                    f"The backend removed a recipient after it looked for the email's {name}, "
                    "which couldn't be queued. Use plain data."
                )
        return addresses

    def addresses(self) -> list[str]:
        """Return the recipients as the backend has left them."""
        is_redirected = self._has_changed("to", "cc", "bcc")
        return super().recipients() if is_redirected else list(self._recipients)

    def message(self, **options: Any) -> Any:
        """Return the MIME message, which has the same Message-ID in every attempt.

        Ordinarily that is the rendering that was queued. If the backend has changed an attribute,
        Django has to render the message again. But that would lose what a custom ``message()``
        did, such as encryption, so the two renderings are combined.

        Raises:
            InvalidPayload: They can't be combined safely.
        """
        as_queued = _parse(self._mime, is_legacy=django.VERSION < (6, 0), **options)
        if not self._has_changed(*_RENDERED_ATTRIBUTES):
            return as_queued
        rendered_again = super().message(**options)
        has_new_content = self._has_changed(*_CONTENT_ATTRIBUTES)
        reveals_subject = self._would_reveal_subject()
        # _is_custom is None for mail from an older release, which didn't record that.
        may_be_custom = self._is_custom is not False
        if may_be_custom and not has_new_content and not reveals_subject:
            # Only headers have changed. Keep the queued rendering, and give it the new ones.
            for name in self.changed_headers():
                del as_queued[name]
                if name in rendered_again:
                    as_queued[name] = rendered_again[name]
            return as_queued
        if self._is_custom:
            # The new rendering is safe only if the subclass added nothing but headers, which are
            # then carried over.
            if reveals_subject or not self._has_django_content(**options):
                raise InvalidPayload("The backend changed content that a subclass had rendered.")
            _copy_headers(as_queued, rendered_again, besides=self.changed_headers())
            return rendered_again
        # For an ordinary message, use the new rendering with the queued Message-ID.
        if as_queued["Message-ID"]:
            rendered_again.replace_header("Message-ID", as_queued["Message-ID"].strip())
        return rendered_again

    def _would_reveal_subject(self) -> bool:
        """Return whether the backend has edited a subject that the queued rendering hides.

        A subclass that encrypts may render a placeholder instead of the real subject.
        """
        rendered_words = _parse(self._mime, is_legacy=False).get("Subject", "").split()
        if not self._has_changed("subject"):
            return False
        return bool(rendered_words != str(self._original["subject"]).split())

    def _has_django_content(self, **options: Any) -> bool:
        """Return whether the sender's subclass left the content as Django renders it."""
        original = EmailMultiAlternatives()
        vars(original).update(vars(self) | self._original)
        plain = original.message(**options).as_bytes()
        return _differs_only_in_headers(
            _parse(self._mime, is_legacy=False), _parse(plain, is_legacy=False)
        )


def _is_required(name: str) -> bool:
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
    for frame, _ in walk_stack(currentframe()):
        module = frame.f_globals.get("__name__", "")
        if module == f"{__package__}.delivery":
            break
        names = (module, frame.f_code.co_qualname, *frame.f_code.co_names)
        if module != __name__ and any(map(_ENCRYPTION.search, names)):
            return True
    return False


def _restore_attachment(part: Any) -> Any:
    """Turn ``(filename, content, mimetype)`` into an ``EmailAttachment``. Keep a MIME part."""
    if isinstance(part, tuple) and len(part) == len(EmailAttachment._fields):
        return EmailAttachment(*part)
    return part


def serialize(message: EmailMessage, mime: bytes, needed: tuple[str, ...] = ()) -> str:
    """Return the text for a ``StoredMessage``.

    Args:
        mime: The message's rendering.
        needed: The attributes that must not be dropped, besides Django's and Anymail's.

    Raises:
        InvalidPayload: An attribute that must not be dropped isn't plain data.
    """
    attributes, dropped = _encode_attributes(message, mime, needed)
    stored = {
        "attributes": attributes,
        "recipients": _encode(message.recipients(), mime),
        "dropped": dropped,
        "is_custom": has_custom_rendering(message),
    }
    data = json.dumps(stored).encode() + b"\n" + mime
    return b64encode(zlib.compress(data, level=1)).decode()


def has_custom_rendering(message: EmailMessage) -> bool:
    """Return whether a message is custom: it has its own ``message()``."""
    return getattr(message.message, "__func__", None) is not EmailMessage.message


def describe_attributes(message: EmailMessage) -> list[Any]:
    """Return what is queued of a message, without the rendering, which differs each time."""
    attributes, _dropped = _encode_attributes(message, b"", ())
    return [attributes, _encode(message.recipients(), b"")]


def _encode_attributes(
    message: EmailMessage, mime: bytes, needed: tuple[str, ...]
) -> tuple[dict[str, Any], list[str]]:
    """Return the encoded attributes by name, and the names of those that were dropped."""
    required = (*_RENDERED_ATTRIBUTES, *_ANYMAIL_ATTRIBUTES, *needed)
    attributes = {}
    dropped = []
    subclass_attributes = [
        name for name in dir(type(message)) if not hasattr(EmailMultiAlternatives, name)
    ]
    for name in dict.fromkeys([*required, "encoding", *vars(message), *subclass_attributes]):
        # Evaluate a property only if it is required. getattr_static() doesn't call it.
        read = getattr if name in required else getattr_static
        value = read(message, name, _Missing)
        if name.startswith("_") or name in _NOT_STORED:
            continue
        # Any class counts as no value: our default here, and also Anymail's UNSET.
        if isinstance(value, type):
            continue
        try:
            attributes[name] = _encode(_make_aware(value) if name == "send_at" else value, mime)
        except (TypeError, RecursionError) as error:
            if name in required:
                problem = f"The email's {name} can't be queued: {error}. Use plain data."
                raise InvalidPayload(problem, argument=name) from None
            # Most of these belong to a subclass, such as a request, and no backend reads them.
            dropped.append(name)
    return attributes, dropped


def _make_aware(when: Any) -> Any:
    """Apply the sender's time zone, where Anymail would apply the worker's."""
    if isinstance(when, date) and not isinstance(when, datetime):
        when = datetime.combine(when, time.min)
    if isinstance(when, datetime) and not when.tzinfo:
        return timezone.make_aware(when)
    return when


def _encode(value: Any, mime: bytes) -> Any:
    """Return a JSON scalar, or a list that starts with the name of a type."""
    match value:
        case str() if len(value) > _LONG_TEXT:
            return ["str", _encode(value.encode(errors="surrogatepass"), mime)]
        case None | str() | int() | float():
            return value
        case bytes() | bytearray() | memoryview():
            return _encode_bytes(bytes(value), mime)
        case list() | tuple() | set() | frozenset():
            kind = "tuple" if isinstance(value, tuple) else "list"
            return [kind, *(_encode(element, mime) for element in value)]
        case Mapping():
            return ["dict", *(_encode(element, mime) for element in value.items())]
    return _encode_object(value, mime)


def _encode_object(value: Any, mime: bytes) -> Any:
    """Encode lazy text, a header, an attached message or a type in ``_PARSERS``, or raise."""
    match value:
        case Promise() | Header() | Address():
            return str(value)
        case EmailMessage():
            return _encode(value.message(), mime)
        case email.message.Message():
            is_legacy = not isinstance(value, email.message.MIMEPart)
            return ["mime", is_legacy, _encode_bytes(value.as_bytes(), mime)]
    for base in type(value).__mro__:
        if base.__name__ in _PARSERS:
            return [base.__name__, str(value)]
    raise TypeError(f"it contains a {type(value).__name__}")


def _encode_bytes(data: bytes, mime: bytes) -> list[Any]:
    """Encode bytes as a reference to the MIME data if that contains them, or else as base64."""
    if (start := mime.find(data)) >= 0:
        return ["slice", start, start + len(data)]
    # The MIME data may have them in base64, as it does for most attachments.
    as_base64 = encodebytes(data)
    if (start := mime.find(as_base64)) >= 0:
        return ["bytes", ["slice", start, start + len(as_base64)]]
    # The data may be a MIME part, whose headers can be rendered differently each time. Store its
    # headers, and refer to the MIME data for its body.
    head, blank, body = data.partition(b"\n\n")
    if body and body in mime:
        return ["joined", ["bytes", b64encode(head + blank).decode()], _encode_bytes(body, mime)]
    return ["bytes", b64encode(data).decode()]


def _decode(value: Any, mime: bytes) -> Any:
    """Reverse ``_encode``."""
    if not isinstance(value, list):
        return value
    kind, *items = (_decode(element, mime) for element in value)
    builders: dict[str, Any] = _PARSERS | {
        "str": lambda data: data.decode(errors="surrogatepass"),
        "slice": lambda start, end: mime[start:end],
        "joined": lambda head, body: head + body,
        "list": lambda *items: list(items),
        "tuple": lambda *items: items,
        "dict": lambda *items: dict(items),
        "mime": lambda is_legacy, data: _parse(data, is_legacy=is_legacy),
    }
    return builders[kind](*items)


def _parse(data: bytes, *, is_legacy: bool, policy: Any = email.policy.default) -> Any:
    """Parse MIME data so that its headers aren't folded again, which could break a signature.

    With ``is_legacy``, return a message of Python's older email API, which Django 5.2 uses.
    """
    if is_legacy:
        policy = email.policy.compat32.clone(max_line_length=None)
        return email.message_from_bytes(data, _LegacyMIME, policy=policy)
    return email.message_from_bytes(data, policy=policy.clone(refold_source="none"))


# Compare what a subclass's message() rendered with what Django renders.


def _differs_only_in_headers(custom: Message, plain: Message) -> bool:
    """Return whether ``custom`` has the content of ``plain``, and no header that signs it."""
    if any("signature" in name.lower() for name in custom):
        return False
    return _describe_content(custom) == _describe_content(plain)


def _copy_headers(source: Message, target: Message, *, besides: Iterable[str]) -> None:
    """Give ``target`` the headers of ``source``, except those that describe its content."""
    unchanged = {"content-type", "content-transfer-encoding", *(name.lower() for name in besides)}
    for name in set(target):
        if name.lower() not in unchanged:
            del target[name]
    for name, value in source.raw_items():
        if name.lower() not in unchanged:
            target.set_raw(name, value)


def _describe_content(message: Message) -> list[Any]:
    """Describe each part, without what differs between two renderings of the same content."""
    parts = []
    for part in message.walk():
        content_type = [(key, value) for key, value in part.get_params([]) if key != "boundary"]
        # Compare the headers of the parts only, not those of the whole message.
        headers = [] if part is message else part.items()
        headers = [(name, value) for name, value in headers if name.lower() != "content-type"]
        data = part.get_payload(decode=True)
        lines = data.splitlines() if isinstance(data, bytes) else None
        parts.append((content_type, headers, lines))
    return parts
