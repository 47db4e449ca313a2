"""Generate endless handlers, interrupt each, and check that every cleanup ran exactly once.

A handler nests loops, branches, locks, generators and handlers of exceptions. Each block counts
its entries and its cleanups. The entry is counted without a call, just before ``try``, so that no
interrupt can arrive between the two.
"""

from __future__ import annotations

import gc
import threading
from contextlib import contextmanager, suppress
from itertools import cycle
from random import Random
from textwrap import indent
from types import SimpleNamespace

from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.run.stopping.halts import Haltable, Halted
from django_pgjobs.worker.run.stopping.interrupts import Interrupt

#: Seconds until a handler counts as unstoppable.
PATIENCE = 30

STATEMENTS = [
    "x += 1",
    "x = abs(x) + 1",
    "x = add_one(x)",
    "x += 1\nif x % 7 == 0:\n    x += 2",
    # A jump across this needs two instructions.
    "\n".join(["x = abs(x) + 1"] * 30),
]

#: In each template, BODY stands for nested code, and ID for the block's number.
BLOCKS = [
    "for row in rows:\n    BODY",
    "for row in rows:\n    if row % 3:\n        BODY",
    "for row in rows:\n    if row == 1:\n        continue\n    BODY\n"
    "    if row > 2:\n        break",
    "nID = 3\nwhile nID:\n    nID -= 1\n    BODY",
    "if x % 5:\n    BODY\nelse:\n    x += 1",
    "with locks[ID]:\n    BODY",
    "with semaphores[ID]:\n    BODY",
    "if locks[ID].acquire(False):\n    try:\n        BODY\n    finally:\n"
    "        locks[ID].release()",
    "held = locks[ID].acquire(False)\nif not held:\n    return\ntry:\n    BODY\nfinally:\n"
    "    locks[ID].release()",
    "with managed(ID):\n    BODY",
    "for row in produce(ID):\n    BODY",
    "entered[ID] += 1\ntry:\n    BODY\nfinally:\n    clean(ID)",
    "entered[ID] += 1\ntry:\n    BODY\nfinally:\n"
    "    for row in rows:\n        x += 1\n    clean(ID)",
    "entered[ID] += 1\ntry:\n    BODY\n    cleaned[ID] += 1\nexcept BaseException:\n"
    "    clean(ID)\n    raise",
    "try:\n    BODY\n    raise KeyError\nexcept KeyError:\n    x += 1",
    "with suppress(KeyError):\n    BODY\n    raise KeyError",
]

#: Only a halt ends a handler with these.
SWALLOWING = [
    "try:\n    BODY\nexcept:\n    pass",
    "try:\n    BODY\nexcept BaseException as error:\n    x = add_one(x)",
    "with suppress(BaseException):\n    BODY",
    "for row in rows:\n    try:\n        BODY\n    except:\n        continue",
]

ENDLESS = [
    "while True:\n    BODY",
    "while x >= 0:\n    BODY",
    "for turn in cycle(rows):\n    BODY",
    "for turn in cycle(rows):\n    BODY\n    if turn > 9:\n        x += 1",
    "while x >= 0:\n    BODY\n    if add_one(x) % 2:\n        continue\n    x += 1",
]

#: These run their body once for certain, so the endless loop can be in them.
AROUND = [one for one in BLOCKS if one.startswith(("with", "entered", "for row in produce"))]


def generate(random, *, swallows):
    """Return the body of a handler that never returns."""
    inner = random.choices(BLOCKS, k=random.randrange(4))
    if swallows:
        for template in random.choices(SWALLOWING, k=random.randint(1, 2)):
            inner.insert(random.randint(0, len(inner)), template)
    outer = random.choices(AROUND, k=random.randint(1, 2))
    source = random.choice(STATEMENTS)
    for number, template in enumerate([*inner, random.choice(ENDLESS), *outer]):
        before, after = template.replace("ID", str(number)).split("BODY")
        head, margin = before.rsplit("\n", 1)
        source = f"{head}\n{indent(source, margin)}{after}"
    return source


class Handler:
    """Runs source code in a thread, with what the templates use."""

    def __init__(self, source):
        self.entered, self.cleaned = dict.fromkeys(range(9), 0), dict.fromkeys(range(9), 0)
        self.locks = [threading.Lock() for _ in range(9)]
        self.semaphores = [threading.Semaphore() for _ in range(9)]
        self.started = threading.Event()
        self.block = Haltable(SimpleNamespace())
        self.ended_with = None
        self.names = vars(self) | {
            "rows": range(5),
            "cycle": cycle,
            "suppress": suppress,
            "add_one": lambda number: number + 1,
            "clean": self.clean,
            "produce": self.produce,
            "managed": contextmanager(lambda number: self.produce(number, rows=1)),
        }
        exec(f"def handler(x):\n    started.set()\n{indent(source, '    ')}", self.names)  # noqa: S102
        self.thread = threading.Thread(target=self.run, daemon=True)

    def clean(self, number):
        self.cleaned[number] += 1

    def produce(self, number, rows=3):
        self.entered[number] += 1
        try:
            for row in range(rows):  # noqa: UP028
                yield row
        finally:
            self.clean(number)

    def run(self):
        try:
            with self.block:
                self.names["handler"](0)
        except BaseException as error:
            self.ended_with = type(error)

    def interrupt(self, kind):
        """Start the handler, interrupt it once, and return what is wrong afterward."""
        self.thread.start()
        assert self.started.wait(PATIENCE)
        if kind is Halted:
            self.block.halt()
        else:
            send = Interrupt(self.thread.ident, kind, threading.Lock(), self.thread.is_alive).send
            threading.Thread(target=send, daemon=True).start()
        self.thread.join(PATIENCE)
        return list(self.faults(kind))

    def faults(self, kind):
        if self.ended_with is not kind:
            yield f"ended with {self.ended_with}"
        if self.entered != self.cleaned:
            yield f"entered {self.entered}, but cleaned up {self.cleaned}"
        if any(lock.locked() for lock in self.locks):
            yield "holds a lock"
        if not all(semaphore.acquire(blocking=False) for semaphore in self.semaphores):
            yield "holds a semaphore"


def play(handlers, seed):
    """Yield a list for each handler, with a description of each of its faults."""
    random = Random(seed)
    for _ in range(handlers):
        kind = random.choice([JobTimeout, Halted])
        source = generate(random, swallows=kind is Halted)
        # Python discards an exception that arrives in a finalizer of other tests' garbage, and
        # only a Deadline would raise it again.
        gc.disable()
        try:
            faults = Handler(source).interrupt(kind)
        finally:
            gc.enable()
        yield [f"After {kind.__name__}, this handler {fault}:\n{source}" for fault in faults]
