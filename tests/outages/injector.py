"""A proxy that lists the statements of one process, and starts an outage at one of them.

===============  ========================================  =====================================
Kind             At the statement                          Until the outage ends
===============  ========================================  =====================================
lost-connection  Its connection is reset.
standby          All connections are reset.                New ones reach a real standby.
read-only        The server rejects it.                    New transactions are read-only.
no-connections   Its connection is reset.                  New ones get 53300.
shutdown         All connections end with 57P01.           New ones get 57P03.
full-disk        It gets 53100, as a PANIC for a COMMIT.   Writes get 53100.
full-pool        It gets FATAL XX000, and a disconnect.    So does each one outside a transaction.
===============  ========================================  =====================================

After a commit, a server can only fail by losing the connection. So the response is dropped, the
connection ends, and the client meets the outage when it tries to find out what happened.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from contextlib import suppress
from dataclasses import replace

from tests.chaos.proxy import Proxy
from tests.outages import cases
from tests.outages.cases import AFTER, BEFORE, DJANGO, Statement
from tests.outages.wire import Conversation, has_error, has_rows, last_words, query, read_message
from tools.machine import LOOPBACK

_PURPOSE = re.compile(rb"application_name\0pgjobs (?:listen (?=heartbeat))?(\w+)")

_REFUSALS = {
    cases.NO_CONNECTIONS: last_words("FATAL", "53300", "sorry, too many clients already"),
    cases.SHUTDOWN: last_words("FATAL", "57P03", "the database system is shutting down"),
}

#: The kinds that end every connection, and what the server says first.
_CRASHES = {
    cases.STANDBY: None,
    cases.SHUTDOWN: last_words(
        "FATAL", "57P01", "terminating connection due to administrator command"
    ),
    cases.FULL_DISK: last_words(
        "PANIC", "53100", "could not write to file: No space left on device"
    ),
}

#: As Supavisor does, which accepts connections even while it has no server for them.
_NO_SERVER = last_words("FATAL", "XX000", "unable to check out a connection from the pool")

#: The server raises the error itself, so that it also aborts the open transaction.
_NO_SPACE = query(
    "DO $$ BEGIN RAISE disk_full "
    "USING MESSAGE = 'could not extend file: No space left on device'; END $$"
)


class Injector(Proxy):
    """Forwards whole requests and responses.

    Attributes:
        is_starting: the process has not opened a session of its own yet.
        sent: the statements that have succeeded since ``arm``, or since the outage started.
        has_fired: whether the outage has started.
        refusals: the errors that the statement's sender has received since.
        trace: a line for each request since ``arm``.
    """

    def __init__(self, process, server_port, standby_port):
        super().__init__(server_port)
        self._process = process
        self._standby_port = standby_port
        self.is_starting = True
        self._arm(None)

    def arm(self, case):
        """Forget what was sent, and wait for the statement of a case, if one is given."""
        self._do(lambda: self._arm(case))

    def disarm(self):
        """Stop waiting for the statement, and return whether the outage has started."""
        self._do(lambda: setattr(self, "_case", self._case if self.has_fired else None))
        return self.has_fired

    def drop(self, sender):
        """Reset the connections of a sender, so that it has to connect again."""
        self._do(lambda: [link.close() for link in self._links if link.sender == sender])

    def recover(self):
        """End the outage."""
        self._do(self._recover)

    def _arm(self, case):
        self._case, self._outage, self._counts = case, None, Counter()
        self.sent, self.has_fired, self.refusals, self.trace = [], False, 0, []

    def _recover(self):
        self._outage = None
        self.trace.append("THE OUTAGE ENDS")
        for link in self._links:
            if link.is_on_standby:
                link.close()

    async def _connect(self, reader, writer):
        link = Conversation(writer)
        self._links.add(link)
        with suppress(OSError, EOFError):
            await self._open(link, reader)
        for half in filter(None, [link.client, link.server]):
            half.close()
        self._links.discard(link)

    async def _open(self, link, reader):
        startup = await read_message(reader, header=4)
        if found := _PURPOSE.search(startup):
            link.sender, self.is_starting = found[1].decode(), False
        else:
            link.sender = "preflight" if self.is_starting else DJANGO
        statement = Statement(self._process, link.sender, "connect")
        if self._fires(statement, BEFORE):
            self._disconnect(link, spares=self._outage != cases.LOST)
        self._record(statement, has_failed=self._outage in _REFUSALS)
        if self._outage in _REFUSALS:
            link.close(_REFUSALS[self._outage])
            return
        link.is_on_standby = self._outage == cases.STANDBY
        port = self._standby_port if link.is_on_standby else self._server_port
        responses, link.server = await asyncio.open_connection(LOOPBACK, port)
        link.server.write(startup)
        halves = [link.read_responses(responses), self._read_requests(link, reader)]
        tasks = [asyncio.create_task(half) for half in halves]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()

    async def _read_requests(self, link, reader):
        while True:
            request = await link.read_request(reader)
            if request.name:
                await self._execute(link, request)
            else:
                link.answer(await link.ask(request.data))

    async def _execute(self, link, request):
        statement = self._identify(link, request)
        if self._fires(statement, BEFORE):
            is_full = self._outage == cases.FULL_DISK and request.writes
            if not is_full and self._outage != cases.READ_ONLY:
                self._disconnect(link)
        if self._outage == cases.FULL_POOL and not link.in_transaction:
            self._record(statement, has_failed=True)
            self._disconnect(link)
        if link.client.is_closing():
            raise EOFError
        await self._set_read_only(link)
        is_full = self._outage == cases.FULL_DISK and request.writes
        response = await link.ask(_NO_SPACE if is_full else request.data)
        statement = replace(statement, has_rows=has_rows(response))
        self._record(statement, has_failed=has_error(response))
        if not has_error(response) and not link.in_transaction and self._fires(statement, AFTER):
            self._disconnect(link)
        link.answer(response)

    def _identify(self, link, request):
        is_commit = request.name == "COMMIT"
        name = f"COMMIT-{link.last_name}" if is_commit else request.name
        if request.writes or request.name.islower() or request.name == "BEGIN":
            link.last_name = request.name
        if link.sender == DJANGO and (request.writes or is_commit or name == "BEGIN"):
            self._counts[name] += 1
        return Statement(
            self._process,
            link.sender,
            name,
            self._counts[name] or 1 if link.sender == DJANGO else 1,
            writes=request.writes,
            commits=is_commit or (request.writes and not link.in_transaction),
            in_transaction=link.in_transaction,
        )

    def _fires(self, statement, when):
        """Start the outage if this is its moment, and return whether it is."""
        case = self._case
        if not case or self.has_fired or (case.point.statement, case.when) != (statement, when):
            return False
        # Losing the response to a poll that found nothing would test nothing.
        if when == AFTER and case.point.statement.has_rows and not statement.has_rows:
            return False
        self.trace.append(f"THE OUTAGE STARTS {when} {statement}")
        self.sent, self._outage, self.has_fired = [], case.kind, True
        return True

    def _disconnect(self, link, *, spares=False):
        error = _NO_SERVER if self._outage == cases.FULL_POOL else _CRASHES.get(self._outage)
        for one in self._links if self._outage in _CRASHES else [link]:
            if not (spares and one is link):
                one.close(error)

    async def _set_read_only(self, link):
        """Change the session's default, as reloading the server's configuration does."""
        is_wanted = self._outage == cases.READ_ONLY
        if (is_wanted or link.is_read_only) and not link.in_transaction:
            link.is_read_only = is_wanted
            response = await link.ask(query(f"SET default_transaction_read_only = {is_wanted}"))
            # ParameterStatus and NotificationResponse.
            link.answer(one for one in response if one[:1] in b"SA")

    def _record(self, statement, *, has_failed):
        self.trace.append(f"{statement}{' FAILED' * has_failed}{' (rows)' * statement.has_rows}")
        if not has_failed:
            self.sent.append(statement)
        elif self.has_fired and statement.sender == self._case.point.statement.sender:
            self.refusals += 1
