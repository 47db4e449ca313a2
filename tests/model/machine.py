"""The Hypothesis state machine: it draws the next call of a game.

Faults show where several calls meet on the same few jobs. So each game has one or two kinds of job
and a random subset of the features (swarm testing), and a call is more likely when the model has a
job that it would affect. Hypothesis can't weight rules, which is why there is only one.
"""

from __future__ import annotations

from inspect import signature
from itertools import count

from hypothesis import assume
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from django_pgjobs import operations
from tests.model.game import CALLBACKS, Game
from tests.model.jobs import JOBS
from tests.model.state import KINDS, LIMIT, Request

#: The percentage of games that have each feature.
FEATURES = {
    "parents": 60,
    "batches": 40,
    "replace": 60,
    "delays": 50,
    "deletion": 40,
    "long attempts": 40,
    "retries": 20,
    "keys": 25,
    "groups": 25,
    "tenants": 15,
    "expiry": 25,
    "bulk inserts": 25,
    "checkpoints": 20,
    "moves": 25,
    "pauses": 15,
    "erasure": 15,
}

#: Most games have a theme: kinds and features that chance alone would rarely bring together.
THEMES = [
    (["unique", "unique", "plain"], {"replace", "retries", "parents", "batches"}),
    (["unique_ordered"], {"replace", "retries", "long attempts"}),
    (["throttled", "plain"], {"batches", "parents", "deletion"}),
    (["plain"], {"parents", "batches", "deletion", "delays"}),
    (["ordered", "debounced_ordered"], {"retries", "delays", "pauses"}),
]

#: These go by the game's number, so that the other games of a seed stay the same.
KEY_THEMES = [
    (["unique", "unique", "plain"], {"replace", "retries", "parents", "several holders"}),
    (["unique", "throttled"], {"replace", "expiry", "late maintenance"}),
    (["unique"], {"replace", "retries", "renames"}),
    (["debounced", "throttled"], {"retries", "renames"}),
]

#: The features of games 51 to 60 of each hundred, if the package can override a tenant's limit.
OVERRIDES = {"overrides", "tenants", "long attempts"}
_CAN_OVERRIDE = "tenant" in signature(getattr(operations, "change_limit", lambda: None)).parameters

#: The features of games 61 to 70 of each hundred.
CORRECTIONS = {"corrections", "replace", "parents", "delays", "retries", "long attempts"}

#: The features of games 71 to 80, in which long attempts succeed despite what happens meanwhile.
OVERTAKING = {"overtaking", "replace", "parents", "batches", "long attempts"}

#: The features of games 31 to 40, in which keys are enqueued while their jobs are being cancelled.
RESTARTS = {"restarts", "long attempts"}

#: The ways to apply each action to a filter: see ``previews``.
WAYS = {
    "redrive": ["command", "bulk_action", "function"],
    "cancel": ["command", "bulk_action", "function"],
    "move": ["command", "bulk_action", "function"],
    "reschedule": ["command", "bulk_action"],
    "purge": ["command", "bulk_action"],
}

ENDINGS = {"succeed": 7, "die": 6, "fail": 5, "snooze": 1, "cancel": 1, "crash": 1}
QUEUES = ["default", "other"]

_PERCENT = st.sampled_from(range(100))


class QueueMachine(RuleBasedStateMachine):
    """Plays one game, and records it in ``calls`` and ``events``."""

    def __init__(self, calls, events, number):
        super().__init__()
        self.calls, self.events = calls, events
        self.game, self.number = None, number
        self.names = count(1)

    @initialize(data=st.data())
    def choose_features(self, data):
        self.data = data
        self.features = {name for name, percent in FEATURES.items() if self.chance(percent)}
        # This also skips Hypothesis's first example, which is always the simplest.
        assume(self.features)
        weights = {name: 0 if kind.is_limited else 1 for name, kind in KINDS.items()}
        weights |= {"plain": 4, "unique": 4, "throttled": 3}
        self.kinds = [self.weighted(weights) for _ in range(self.pick([1, 2]))]
        if self.chance(60):
            self.kinds, features = self.pick(THEMES)
            self.features |= features
        if (self.number - 1) % 100 >= 80:
            self.kinds, features = KEY_THEMES[self.number % len(KEY_THEMES)]
            self.features |= features
        if (self.number - 1) % 100 // 10 == 6 and hasattr(JOBS["plain"].options, "if_missing"):
            self.kinds = ["unique_ordered" if self.number % 2 else "unique"] * 2 + ["plain"]
            self.features |= CORRECTIONS
        if (self.number - 1) % 100 // 10 == 7:
            self.kinds = ["unique", "plain"]
            self.features |= OVERTAKING | (CORRECTIONS if self.number % 2 else set())
        if (self.number - 1) % 100 // 10 == 3:
            self.kinds = [["unique", "throttled", "plain"][self.number % 3]]
            self.features |= RESTARTS | ({"keys"} if self.kinds == ["plain"] else set())
            self.features |= CORRECTIONS if self.number % 10 == 0 else set()
        if (self.number - 1) % 100 // 10 == 5 and _CAN_OVERRIDE:
            self.kinds = ["limited" if (self.number - 1) % 10 < 5 else "costly"]
            self.features |= OVERRIDES
            # A blocked job takes its group's turn, or a permit's, whenever a worker reaches it.
            self.features -= {"groups", "pauses"}
        if "renames" in self.features:
            # These go by the stored name, as filters do.
            self.features -= {"moves", "pauses"}
        self.calls.clear()
        self.game = Game()

    @rule(data=st.data())
    def make_call(self, data):
        self.data = data
        name = self.weighted(self.weigh_calls())
        is_action = name in {*WAYS, "prioritize"}
        call = self.draw_action(name) if is_action else (name, getattr(self, f"draw_{name}")())
        self.calls.append(call)
        self.game.play(*call)

    def teardown(self):
        if self.game:
            self.events.update(self.game.events)
            self.game.close()

    @property
    def model(self):
        return self.game.model

    def weigh_calls(self):
        model, has = self.model, self.features.__contains__
        waiting, startable = self.named("waiting"), model.startable()
        room = 3 if len(waiting) < 4 else 1
        is_delayed = any(job.due_at > model.now for job in model.unfinished())
        finished = self.named("completed", "dead", "cancelled")
        weights = {
            "enqueue": 8 * room,
            "enqueue_many": has("bulk inserts") and 3 * room,
            "enqueue_batch": has("batches") and len(model.batches) < 3 and 3 * room,
            "clone": model.jobs and 1,
            "run": 22 if startable else waiting and 3,
            "run_jobs": startable and not self.depends_on_timing() and 3,
            "start": startable and (20 if has("long attempts") else 3),
            "finish": self.game.endings and 8,
            "force_stop": self.game.endings and 1,
            "advance": 8 if is_delayed else model.jobs and 2,
            "apply_retention": has("deletion") and finished and 5,
            "redrive": self.named("dead", "cancelled") and 11,
            "cancel": 12 if has("overtaking") and self.game.endings else model.jobs and 4,
            "reschedule": waiting and 3,
            "prioritize": waiting and 1,
            "move": has("moves") and waiting and 8,
            "purge": has("deletion") and model.jobs and 3,
            "erase": has("erasure") and any(job.tags for job in model.existing()) and 4,
            "pause": has("pauses") and not model.paused and 5,
            "resume": model.paused and 8,
            "enqueue_later": has("late maintenance") and waiting and 25,
            "rename": has("renames") and model.jobs and self.game.renames < 4 and 10,
            "enqueue_from": has("corrections") and self.game.endings and 8,
            "change_limit": has("overrides") and 15,
        }
        return weights | self.weigh_restarts() if has("restarts") else weights

    def weigh_restarts(self):
        """Favor the next of these: start a job, cancel it, enqueue its key, end its attempt."""
        running = [self.model.jobs[name] for name in self.game.endings]
        if not running:
            return {"start": 100} if self.model.startable() else {"enqueue": 60}
        if not any(job.is_stopping for job in running):
            return {"cancel": 100}
        if any(job.predecessor in self.game.endings for job in self.model.unfinished()):
            return {"finish": 50, "cancel": 15}
        return {"enqueue": 100}

    def depends_on_timing(self):
        """Return whether the order of the next jobs depends on when maintenance runs."""
        unfinished = self.model.unfinished()
        return any((job.group and job.parents) or job.declared.debounce for job in unfinished)

    # The arguments of each call

    def draw_enqueue(self):
        request = self.draw_request()
        batches = [name for name in self.model.batches if self.model.members(name)]
        if batches and self.chance(25):
            request["batch"] = self.recent(batches)
        return request

    def draw_enqueue_many(self):
        return {"requests": self.draw_bulk(self.draw_enqueue, [2, 3])}

    def draw_enqueue_later(self):
        return self.draw_advance() | {"requests": self.draw_bulk(self.draw_request, [1, 1, 3])}

    def draw_enqueue_from(self):
        return self.draw_finish() | {"amount": next(self.names), "delay": self.pick([0, 1])}

    def draw_rename(self):
        return {}

    def draw_enqueue_batch(self):
        name = next(self.names)
        requests = self.draw_bulk(self.draw_request, [1, 1, 2, 2, 2, 3, 0])
        callbacks = {one: self.draw_request() for one in CALLBACKS if self.chance(35)}
        return {"name": name, "requests": requests, **callbacks}

    def draw_bulk(self, draw, sizes):
        """The package merges a call's duplicates first, so the model needs them to be alike."""
        requests, policies = [], {}
        for _ in range(self.pick(sizes)):
            one = Request(**(request := draw()))
            policy = one.replace, one.if_started, one.if_missing
            # A merged job's expiry counts from its last time.
            moves = one.replace and one.has_time
            if moves and any("expires" in other for other in requests):
                continue
            if policies.setdefault(one.key, policy) == policy:
                requests.append(request)
        return requests

    def draw_request(self):
        request = {"kind": self.pick(self.kinds), "amount": next(self.names)}
        if request["kind"] == "plain" and self.chance(90, "restarts"):
            request["unique_key"] = "a"
        for option, feature, percent, values in [
            ("account", None, 20, [2]),
            ("max_attempts", None, 15, [1, 3]),
            ("priority", None, 10, [1, -1]),
            ("meta", None, 5, [{"source": request["amount"]}]),
            ("tenant", "tenants", 30, [7]),
            ("queue", "pauses", 30, ["other"]),
            ("unique_key", "keys", 50, ["a", "a", "b"]),
            ("group", "groups", 60, ["g", "g", "h"]),
            ("expires", "expiry", 40, [1, 2]),
            ("tags", "erasure", 30, [["ann"]]),
            ("delay", "delays", 30, [0, 1, 1, 2, 4]),
        ]:
            if self.chance(percent, feature):
                request[option] = self.pick(values)
        # Corrections need a job that has started, so unique jobs wait for others less often.
        waits = self.chance(25 if request["kind"].startswith("unique") else 60, "parents")
        waits = waits or self.chance(45, "several holders")
        if "delay" in request and self.chance(30):
            request["at"] = self.model.now + request.pop("delay")
        parents = self.draw_parents() if self.game.ids and waits else {}
        kind = KINDS[request["kind"]]
        has_key = kind.unique_by or "unique_key" in request
        if self.chance(50 if has_key and not kind.unique_for and not parents else 2, "replace"):
            request["replace"] = True
            if self.chance(3 if kind.debounce else 40):
                request["if_started"] = self.pick(["skip", "skip", "raise", "enqueue"])
            if request.get("if_started") != "enqueue" and self.chance(25, "corrections"):
                request["if_missing"] = "skip"
        return request | parents

    def draw_parents(self):
        options = {}
        for parent in sorted(
            {self.recent(sorted(self.game.ids)) for _ in range(self.pick([1, 1, 2]))}
        ):
            option = self.weighted({"after": 3, "after_failed": 2, "after_ended": 1})
            options.setdefault(option, []).append(parent)
        return options

    def draw_clone(self):
        return {"job": self.recent(list(self.model.jobs)), "amount": next(self.names)}

    def draw_start(self):
        checkpoint = {"saves_checkpoint": True} if self.chance(40, "checkpoints") else {}
        ending = "fail" if self.chance(45, "retries") else self.weighted(ENDINGS)
        ending = "succeed" if self.chance(75, "overtaking") else ending
        ending = self.pick(["succeed", *ENDINGS]) if self.chance(80, "restarts") else ending
        return {"ending": ending, **checkpoint}

    draw_run = draw_start

    def draw_run_jobs(self):
        return {"ending": self.pick(["succeed", "succeed", "fail", "die"])}

    def draw_finish(self):
        return {"job": self.pick(list(self.game.endings))}

    draw_force_stop = draw_finish

    def draw_advance(self):
        return {"weeks": self.pick([1, 1, 2])}

    def draw_apply_retention(self):
        if self.model.now and self.chance(40):
            return {"weeks": 1, "drops_partitions": True}
        return {"weeks": self.pick([0, 1, 2]) if self.model.now else 0}

    def draw_erase(self):
        return {"tag": "ann"}

    def draw_change_limit(self):
        call = {"number": self.pick(list(LIMIT)), "value": self.pick([3, 5, 0, 1, None])}
        if self.chance(80):
            call["tenant"] = self.pick([0, 0, 7])
            if self.chance(40):
                call["key"] = self.pick([1, 1, 2])
        return call

    def draw_pause(self):
        return {"name": self.pick(QUEUES + self.kinds)}

    def draw_resume(self):
        return {"name": self.pick(sorted(self.model.paused))}

    def draw_action(self, action):
        statuses = ("dead", "cancelled") if action == "redrive" else ("waiting", "running")
        names = self.named(*statuses)
        if not names or self.chance({"purge": 60, "cancel": 25}.get(action, 5)):
            names = list(self.model.jobs)
        if action == "cancel" and self.game.endings and self.chance(70, "overtaking"):
            names = list(self.game.endings)
        if action == "cancel" and self.chance(80, "restarts"):
            names = [name for name in self.game.endings if not self.model.jobs[name].is_stopping]
            names = names or self.named("waiting") or list(self.model.jobs)
        call = {"action": action, **self.draw_options(action)}
        if action in WAYS and self.chance(25):
            way = self.pick(WAYS[action])
            matching = self.draw_filter(action, way, self.model.jobs[self.recent(names)])
            return "act_on_matching", call | {"matching": matching, "through": way}
        jobs = {self.recent(names) for _ in range(self.pick([1, 1, 1, 3]))}
        return "act", call | {"jobs": sorted(jobs)}

    def draw_options(self, action):
        match action:
            case "reschedule":
                return {"delay": self.pick([0, 0, 1, 2])}
            case "prioritize":
                return {"priority": self.pick([2, -2])}
            case "move" if self.chance(25):
                return {"queue": self.pick(QUEUES)}
            case "move":
                return {"kind": self.pick([*self.kinds, "plain", "unique"])}
        return {}

    def draw_filter(self, action, way, job):
        """Return a filter for jobs like this one."""
        matching = {
            key: getattr(job, key) for key in ("kind", "queue", "tenant") if self.chance(25)
        }
        if self.game.renames:
            matching.pop("kind", None)
        if job.batch and way != "command" and self.chance(60):
            matching["batch"] = job.batch
        if action == "redrive" or (action == "purge" and not job.is_unfinished):
            matching["status"] = "dead" if job.status == "dead" else "cancelled"
        return matching

    # Choices

    def named(self, *statuses):
        return [job.name for job in self.model.existing() if job.status in statuses]

    def pick(self, values):
        return values[self.data.draw(st.sampled_from(range(len(values))))]

    def recent(self, names):
        return self.pick(names[-3:] if self.chance(60) else names)

    def weighted(self, weights):
        return self.pick([name for name, weight in weights.items() for _ in range(weight or 0)])

    def chance(self, percent, feature=None):
        is_on = feature is None or feature in self.features
        return is_on and self.data.draw(_PERCENT) >= 100 - percent
