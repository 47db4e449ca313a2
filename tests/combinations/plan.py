"""Draw job definitions and scenarios from a seed.

Each scenario uses a random subset of the features (swarm testing). With all features at once,
most jobs would be cancelled or rejected before two features could interact. Most scenarios also
have a focus, a few features that they always use, because some states need four or five at once.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

#: Environment variables: the seed of a run, and the name of a worker process.
SEED = "PGJOBS_COMBINATIONS_SEED"
WORKER = "PGJOBS_COMBINATIONS_WORKER"

#: Each tenant has these limits for itself. The values are arguments of ``Limit``.
LIMITS = {
    "one": {"concurrency": 1},
    "two per account": {"concurrency": 2, "by": "account"},
    "rate": {"per_second": 4},
}

#: Seconds.
DEBOUNCE = 0.3

#: Seconds for which a job with limits exhausts its first one, if it snoozes on its first call.
EXHAUSTED_FOR = 1

#: How often each feature applies in a scenario that uses it.
FEATURES = {
    "unique_key": 0.7,
    "replace": 0.5,
    "group": 0.7,
    "after": 0.3,
    "batch": 0.3,
    "join": 0.3,
    "delay": 0.3,
    "expires": 0.2,
    "priority": 0.5,
    "max_attempts": 0.5,
    "failure": 0.4,
    "hold": 0.5,
    "many": 0.6,
    "several_calls": 0.4,
    "overlap": 0.7,
    "rush": 0.7,
    "rollback": 0.2,
    "cap": 0.7,
}

#: What happens between requests; see the methods of ``ScenarioPlayer``.
EVENTS = ["pause", "release", "drain", "cancel", "cancel_running", "redrive"]

#: The features and events of each focus, and the options of its first job definitions.
FOCUSES = [
    ("", []),
    ("", []),
    ("replace overlap delay", [{"uniqueness": "unique"}]),
    ("replace after hold", [{"uniqueness": "unique"}]),
    ("replace failure redrive unique_key", []),
    ("group hold release", [{"uniqueness": "debounce"}, {"uniqueness": ""}]),
    ("group hold overlap", [{"uniqueness": "debounce", "is_grouped": True}, {"is_grouped": True}]),
    ("many overlap rush", [{"uniqueness": "unique", "limits": (), "is_grouped": False}]),
    ("many overlap rush replace", [{"uniqueness": "unique"}, {"uniqueness": "unique_for"}]),
    ("batch join overlap hold drain", [{"uniqueness": ""}]),
    ("batch failure max_attempts retention", [{"has_retention": True}, {"has_retention": False}]),
    ("after failure cancel redrive drain", [{"uniqueness": ""}]),
    ("hold failure max_attempts cancel_running restart", [{"has_hook": True}]),
]

#: Every sixth scenario begins with the next of these: it cancels a running job that has this kind
#: of key, and enqueues the key again. The second value is the handler's ``hold``.
RESTARTS = [
    (uniqueness, hold)
    for hold in ("ignore", "return", "fail", "cancel")
    for uniqueness in ("unique", "unique_for", "")
]

ENDINGS = ["fail", "fail", "snooze", "snooze", "discard", "cancel"]


@dataclass(frozen=True)
class Kind:
    """The options of one ``@job``."""

    name: str
    #: Empty, ``unique``, ``unique_for`` or ``debounce``.
    uniqueness: str = ""
    #: Empty, ``atomic`` or ``chunk``.
    mode: str = ""
    limits: tuple = ()
    is_grouped: bool = False
    has_hook: bool = False
    has_retention: bool = False
    #: The handler begins with durable steps, unless it has a mode or the revision has none.
    has_steps: bool = False


@dataclass(frozen=True)
class Spec:
    """One job to enqueue.

    A *pick* selects among the jobs or batches that exist when the request runs; 0 is the newest.
    """

    kind: Kind
    key: int = 0
    account: int = 0
    #: How the first calls of the handler end. Later ones return.
    endings: tuple = ()
    #: The handler waits for the next release. If it is cancelled first, it does this: ``return``,
    #: ``cancel``, ``fail`` or ``ignore``.
    hold: str = ""
    #: The handler adds a job to its batch.
    spawns: bool = False
    has_explicit_key: bool = False
    replace: bool = False
    if_started: str | None = None
    group: str | None = None
    delay: float | None = None
    expires: float | None = None
    priority: int | None = None
    max_attempts: int = 3
    #: Empty, ``after``, ``after_ended`` or ``after_failed``.
    wants: str = ""
    parent_picks: tuple = ()
    batch_pick: int | None = None


@dataclass(frozen=True)
class Call:
    """One call of ``enqueue``, ``enqueue_many`` or ``enqueue_batch``."""

    function: str
    specs: tuple
    #: Pairs of an argument of ``enqueue_batch`` and a spec.
    callbacks: tuple = ()


@dataclass(frozen=True)
class Request:
    """One transaction, which stays open during the next ``open_for`` steps."""

    calls: tuple
    open_for: int = 0
    commits: bool = True
    #: The next step begins at once, instead of after the request's calls.
    is_rushed: bool = False


@dataclass(frozen=True)
class Event:
    """A step that is not a request."""

    name: str
    pick: int = 0


@dataclass(frozen=True)
class Scenario:
    """The steps of one tenant. Scenarios share workers, but no keys, groups, limits or caps."""

    tenant: int
    cap: int | None
    steps: tuple


#: The jobs that handlers add to their batches.
SPAWNED = Kind("spawned")


def draw_kinds(seed):
    """Return the job definitions of a seed."""
    random = Random(f"kinds {seed}")
    return [
        Kind(
            name=f"job{number}",
            uniqueness=random.choice(["", "", "unique", "unique", "unique_for", "debounce"]),
            mode=random.choice(["", "", "atomic", "chunk"]),
            limits=tuple(name for name in LIMITS if random.random() < 0.2),
            is_grouped=random.random() < 0.4,
            has_hook=random.random() < 0.5,
            has_retention=random.random() < 0.5,
            has_steps=number % 2 == 0,
        )
        for number in range(100)
    ]


def draw_scenario(seed, number):
    """Return one scenario of a seed. Its number is also its tenant."""
    random = Random(f"scenario {seed} {number}")
    if number % 6 != 5:
        return _Draw(random, draw_kinds(seed), random.choice(FOCUSES)).scenario(number)
    uniqueness, hold = RESTARTS[number // 6 % len(RESTARTS)]
    focus = "hold cancel_running", [{"uniqueness": uniqueness}]
    draw = _Draw(random, draw_kinds(seed), focus)
    scenario = draw.scenario(number)
    return replace(scenario, steps=(*draw.restart(hold), *scenario.steps))


class _Draw:
    def __init__(self, random, kinds, focus):
        self.random = random
        names, options = focus
        self.kinds = [
            random.choice([kind for kind in kinds if wanted.items() <= vars(kind).items()])
            for wanted in options
        ]
        self.kinds += random.sample(kinds, random.choice([0, 0, 1] if options else [1, 2, 3]))
        self.features = set(names.split())
        self.features |= {name for name in FEATURES if random.random() < (0.3 if names else 0.5)}
        self.features |= {name for name in EVENTS if random.random() < 0.5}
        self.features |= {name for name in ("retention", "restart") if random.random() < 0.05}
        self.events = [name for name in EVENTS if name in self.features]
        self.keys = random.choice([1, 3, 5, 5] if "many" in self.features else [1, 1, 2])

    def uses(self, feature):
        return feature in self.features and self.random.random() < FEATURES[feature]

    def either(self, feature, values, default=None):
        return self.random.choice(values) if self.uses(feature) else default

    def pick(self):
        return self.random.choice([0, 0, 0, 1, 1, 2, 3, 5])

    def scenario(self, number):
        steps = [self.request(), *(self.step() for _ in range(self.random.randint(8, 14)))]
        if "retention" in self.features:
            steps += [Event("drain"), Event("retention")]
            steps += [*(Event("redrive", self.pick()) for _ in range(4)), self.step()]
        if "restart" in self.features:
            event = Event(self.random.choice(["kill_worker", "stop_worker"]), self.pick())
            steps.insert(self.random.randint(2, len(steps)), event)
        return Scenario(number, self.either("cap", [1, 2]), tuple(steps))

    def restart(self, hold):
        """Return the steps in which two requests meet a job that is being cancelled."""
        kind = self.kinds[0]
        spec = Spec(kind, has_explicit_key=not kind.uniqueness)
        first = Request((Call("enqueue", (replace(spec, hold=hold),)),))
        calls = (Call("enqueue", (spec,)),)
        racing = Request(calls, open_for=self.random.choice([0, 1, 2]), is_rushed=True)
        started = Event("await_start")
        return first, started, Event("cancel_running"), racing, Request(calls), Event("release")

    def step(self):
        if not self.events or self.random.random() < 0.65:
            return self.request()
        return Event(self.random.choice(self.events), self.pick())

    def request(self):
        return Request(
            calls=tuple(self.call() for _ in range(self.either("several_calls", [2], 1))),
            open_for=self.either("overlap", [1, 2, 3, 4], 0),
            commits=not self.uses("rollback"),
            is_rushed=self.uses("rush"),
        )

    def call(self):
        if self.uses("batch"):
            return self.batch()
        if not self.uses("many"):
            return Call("enqueue", (self.spec(),))
        specs = [self.spec() for _ in range(self.random.randint(2, 5))]
        return Call("enqueue_many", tuple(_with_equal_options(specs)))

    def batch(self):
        members = [replace(self.spec(), batch_pick=None) for _ in range(self.random.randint(1, 3))]
        # enqueue_batch returns no ids, so the client could not tell equal members apart.
        members = {(spec.kind, spec.key): spec for spec in members}.values()
        names = self.random.sample(
            ["on_success", "on_failure", "always"], self.random.randint(1, 3)
        )
        callbacks = tuple((name, self.independent_spec()) for name in names)
        return Call("enqueue_batch", tuple(members), callbacks)

    def independent_spec(self):
        random = self.random
        return Spec(
            kind=random.choice(self.kinds),
            key=random.randrange(self.keys),
            account=int(random.random() < 0.1),
            endings=tuple(random.choices(ENDINGS, k=self.either("failure", [1, 1, 2, 3], 0))),
            hold=self.either("hold", ["return", "return", "cancel", "fail", "ignore"], ""),
            spawns=random.random() < 0.1,
            group=self.either("group", ["shared"]),
            delay=self.either("delay", [0.2, 0.6, 1.5]),
            expires=self.either("expires", [0.3, 1.0, 3.0]),
            priority=self.either("priority", [-5, 5, 10]),
            max_attempts=self.either("max_attempts", [1, 1, 2], 3),
        )

    def spec(self):
        spec = replace(
            self.independent_spec(),
            has_explicit_key=self.uses("unique_key"),
            batch_pick=self.either("join", [0, 0, 0, 1]),
        )
        uniqueness = spec.kind.uniqueness
        if self.uses("after"):
            return replace(
                spec,
                wants=self.random.choice(["after", "after", "after_ended", "after_failed"]),
                parent_picks=tuple(self.pick() for _ in range(self.random.choice([1, 1, 2]))),
                has_explicit_key=spec.has_explicit_key and uniqueness in {"", "unique"},
            )
        has_key = uniqueness or spec.has_explicit_key
        if has_key and uniqueness != "unique_for" and self.uses("replace"):
            choice = self.random.choice([None, None, "enqueue", "skip", "raise"])
            return replace(
                spec, replace=True, if_started=None if uniqueness == "debounce" else choice
            )
        return spec


def _with_equal_options(specs):
    """Give equal jobs of one call the same options: the docs do not say whose options count."""
    firsts = {}
    for spec in specs:
        if not (spec.kind.uniqueness or spec.has_explicit_key):
            yield spec
            continue
        first = firsts.setdefault((spec.kind, spec.key, spec.has_explicit_key), spec)
        if first.wants:
            yield first
        else:
            yield replace(first, replace=spec.replace, if_started=spec.if_started)
