"""Match the routing keys of a topic exchange as RabbitMQ does."""

from __future__ import annotations

import re

from kombu.transport.virtual import exchange


class TopicExchange(exchange.TopicExchange):  # type: ignore[misc]
    """``*`` matches one word, and ``#`` any number. In kombu's own class, ``#`` needs a word."""

    def key_to_pattern(self, rkey: str) -> str:
        """Return a binding as a regular expression, which Python and PostgreSQL read alike."""
        pattern = ""
        separator = ""
        for word in rkey.split("."):
            if word == "#":
                pattern += r"(?:\..*)?" if separator else r"(?:.*\.)?"
            else:
                pattern += separator + ("[^.]*" if word == "*" else re.escape(word))
                separator = r"\."
        if not separator:
            # Every word is "#".
            return ".*"
        # A word may be empty, but the empty key has no word.
        return f"^(?=.){pattern}$" if rkey else "^$"
