"""The expected result: a program run from top to bottom, without a journal or a database."""

from __future__ import annotations

from contextlib import suppress

from tests.replays.script import Failure, Script, World, run_without_loop


def run_in_memory(program, raised=(), retried=frozenset()):
    """Return the world after a program. An uncaught failure is retried, and leaves no trace."""
    world = World(fixed=set(retried), raised=raised, status="completed")
    script = MemoryScript(world)
    try:
        run_without_loop(program.function(script))
    except Failure as error:
        if script.is_retried(error):
            return run_in_memory(program, raised, retried | (script.unhandled - world.fixed))
        script.catch(error)
        world.status = "dead"
    world.path = script.path
    world.failures.update(retried)
    world.effects.sort()
    return world


class MemoryScript(Script):
    async def run_step(self, key, name, function, *, atomic, max_attempts, slow):
        def call():
            result = function()
            if atomic:
                self.world.effects.append(key)
            return result

        for _ in range(max_attempts - 1):
            with suppress(Failure):
                return call()
        return call()

    async def run_sleep(self, key, until):
        return None

    async def run_receive(self, key, until, sent, stream):
        return (False, None) if sent == "never" else (True, key)

    async def run_child(self, key, dies, in_batch):
        self.world.effects.append(key)
        return [("dead", None) if dies else ("completed", key)]

    async def run_together(self, branches, how):
        errors = {}
        for branch in branches:
            try:
                await branch
            except Failure as error:
                errors[error.key] = error
        if errors and how == "raise":
            choices = [*reversed(self.world.raised), *errors]
            raise next(errors[key] for key in choices if key in errors)
