"""A proxy that adds two things to librdkafka's mock cluster: errors, and Kafka's sequence rule."""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread

from tools.machine import LOOPBACK

_PRODUCE = 0
_UNKNOWN_TOPIC = 3
_OUT_OF_ORDER = 45


class KafkaProxy(ThreadingTCPServer):
    """Forwards requests to one broker. Each produce request must have a single batch.

    Attributes:
        error: the code with which to refuse batches, or None.
        missing: a topic that the metadata reports as unknown, or None.
        forbidden: one that it reports as not authorized.
        fatal: a topic. From the first request about it, the cluster is down.
    """

    NOT_ENOUGH_REPLICAS = 19
    NOT_AUTHORIZED = 29

    daemon_threads = True

    def __init__(self, broker):
        super().__init__((LOOPBACK, 0), _Handler)
        self.broker_port = int(broker.rpartition(":")[2])
        self.address = f"{LOOPBACK}:{self.server_address[1]}"
        self.error = None
        self.missing = None
        self.forbidden = None
        self.fatal = None
        self.is_down = False
        self._sequences = {}

    def __enter__(self):
        Thread(target=self.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *exception):
        self.shutdown()
        self.server_close()

    def refusal_of(self, request):
        """Return the response that refuses a request, or None to forward it."""
        kind, _, correlation = struct.unpack_from(">hhi", request)
        if kind != _PRODUCE:
            return None
        # Skip the client id, the transactional id, acks, the timeout and the number of topics.
        start = _after_string(request, _after_string(request, 8)) + 10
        end = _after_string(request, start) + 8
        # The topic, its number of partitions, and the partition.
        partition = request[start:end]
        producer, _, sequence, count = struct.unpack_from(">qhii", request, end + 47)
        is_next = sequence <= self._sequences.get((producer, partition), 0)
        if error := self.error or (None if is_next else _OUT_OF_ORDER):
            return struct.pack(">ii", correlation, 1) + partition + struct.pack(">h34x", error)
        self._sequences[producer, partition] = sequence + count
        return None

    def as_broker(self, response):
        """Return a response with this proxy's address in place of the broker's."""
        theirs, ours = (
            LOOPBACK.encode() + struct.pack(">i", port)
            for port in (self.broker_port, self.server_address[1])
        )
        return response.replace(theirs, ours)

    def with_topic_errors(self, response):
        """Return a response with errors for topics. In metadata, the code precedes the name."""
        for topic, code in ((self.missing, _UNKNOWN_TOPIC), (self.forbidden, self.NOT_AUTHORIZED)):
            if topic:
                name = len(topic).to_bytes(2) + topic
                response = response.replace(bytes(2) + name, code.to_bytes(2) + name)
        return response


class _Handler(StreamRequestHandler):
    def handle(self):
        with (
            suppress(OSError),
            socket.create_connection((LOOPBACK, self.server.broker_port)) as broker,
            broker.makefile("rb") as responses,
        ):
            while request := _read(self.rfile):
                if self.server.fatal and self.server.fatal in request:
                    self.server.is_down = True
                if self.server.is_down:
                    return
                response = self.server.refusal_of(request)
                if response is None:
                    broker.sendall(_framed(request))
                    response = self.server.as_broker(_read(responses))
                    response = self.server.with_topic_errors(response)
                self.wfile.write(_framed(response))


def _read(stream):
    return stream.read(int.from_bytes(stream.read(4)))


def _framed(message):
    return len(message).to_bytes(4) + message


def _after_string(message, start):
    return start + 2 + max(struct.unpack_from(">h", message, start)[0], 0)
