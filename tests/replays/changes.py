"""Deploy code that renames, adds or removes a step, between two attempts of a job.

A change leaves the program's path alone, so the run in memory is still the expected result. A
renamed step keeps its key, and an added or removed one is an extra step before a step of the
program. If the job stops because of the change, an operator rolls the deploy back.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from tests.replays.product import JobScript, Play

#: What each fault does to a step, and whether it does so under ``context.patched()``.
CHANGES = {
    f"{'patched ' * is_patched}{action}": (action, is_patched)
    for action in ("rename", "addition", "removal")
    for is_patched in (False, True)
}


@dataclass(frozen=True)
class Change:
    """The label of the changed step, and whether that runs at most once if it can."""

    label: str
    runs_once: bool


def label_of(key):
    return key.partition(".")[0]


def draw_changed_plays(plain, fault, count):
    """Yield runs whose deploy follows a shutdown, a crash, or an ordinary end of an attempt."""
    random = Random(f"{fault} {plain.program.source}")
    labels = [label_of(key) for kind, key in plain.points if kind == "work"]
    points = [point for point in plain.points if point[0] in {"before", "done", "pause"}]
    for point in random.sample(points, min(count, len(points))) if labels else ():
        label = random.choice(labels)
        if label_of(point[1]) in labels:
            # Prefer the step that is interrupted.
            label = random.choice([label, label_of(point[1])])
        change = Change(label, runs_once=random.choice([False, True]))
        yield ChangedPlay(plain.program, fault, point, change)


class ChangedPlay(Play):
    def __init__(self, program, fault, point, change):
        super().__init__(program, fault, point)
        self.change = change
        self.action, self.is_patched = CHANGES[fault]
        self.may_repeat = point[0] == "done"
        self.was_reached = False
        self.answers = set()

    def __str__(self):
        return f"{super().__str__()}, {self.change}"

    def with_program(self, program):
        return ChangedPlay(program, self.fault, self.point, self.change)

    def new_script(self, context):
        return ChangedScript(self, context)

    def is_target(self, point):
        return point == self.point

    def interrupt(self, point):
        self.faults += 1
        if point[0] == "before":
            self.context._stopping.set()
        elif point[0] == "done":
            self.has_crashed = True
            self.is_in_doubt = point[1] in self.once_only

    def run_attempt(self, worker, attempt):
        had_fault = self.faults
        super().run_attempt(worker, attempt)
        if self.faults > had_fault:
            self.is_deployed = True
            reached = [label_of(key) for kind, key in self.points if kind == "before"]
            self.was_reached = self.change.label in reached
        elif self.is_deployed and self.is_stopped:
            self.is_deployed = False
            if self.is_patched or not self.was_reached:
                self.violations["needless stops"].append(self.error)


class ChangedScript(JobScript):
    def is_changed(self, label):
        # Only patched() protects parallel steps.
        return label == self.play.change.label and (self.play.is_patched or not self.is_parallel)

    async def step(self, label, **options):
        is_plain = not (self.is_parallel or options.get("atomic") or options.get("fails"))
        if is_plain and self.is_changed(label) and self.play.change.runs_once:
            options["max_attempts"] = 1
        await super().step(label, **options)

    async def run_step(self, key, name, function, **options):
        if options.get("max_attempts") == 1 and not options["atomic"]:
            self.play.once_only.add(key)
        if self.is_changed(label_of(key)):
            is_new = await self.takes_new_code(key)
            if self.play.action == "rename" and is_new:
                name = f"renamed {name}"
            elif self.play.action == ("addition" if is_new else "removal"):
                await self.run_extra_step(key)
        return await super().run_step(key, name, function, **options)

    async def takes_new_code(self, key):
        play = self.play
        if not (play.is_deployed and play.is_patched):
            return play.is_deployed
        answer = await self.call("patched", "change")
        play.answers.add(answer)
        # A branch can't tell how far it was, so it may keep the old code.
        is_skipped = not (answer or play.was_reached or self.is_parallel)
        if is_skipped or len(play.answers) > 1:
            play.violations["wrong answers of patched()"].append(f"{answer} before {key}")
        return answer

    async def run_extra_step(self, key):
        def function():
            self.go_on()
            if ("inside", key) in self.play.points:
                self.play.violations["steps out of order"].append(f"extra {key}")

        await super().run_step(f"extra {key}", f"extra {key}", function, atomic=False)
