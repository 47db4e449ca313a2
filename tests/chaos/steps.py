"""Kill test for durable steps: every atomic step takes effect once, and no job is left waiting."""

from __future__ import annotations

from pathlib import Path

from tests.chaos.run import drain, kill_workers, leave
from tests.chaos.site import site
from tests.chaos.verdict import Verdict, judge_logs
from tests.rig.processes import wait_until

#: In larger runs, workers are forked: starting one every second takes a whole CPU.
FORKS_BEYOND = 1_000

EFFECTS = "CREATE TABLE chaos_steps (job_id bigint, name text, claim integer, value text)"

# After the first 200, fifty start a second. Behind a backlog, no message would beat its timeout.
WORKFLOWS = """
INSERT INTO jobs_active
    (epoch, created_at, scheduled_at, status, queue_name, job_name, max_attempts, payload)
SELECT jobs_epoch.last_value, now(), now() + greatest(0, number - 200) * interval '20 ms',
    CASE WHEN number <= 200 THEN 'pending' ELSE 'scheduled' END::job_status,
    'bulk', 'tests.chaos.workflows.workflow', 100,
    jsonb_build_object('milliseconds', %s::integer, 'is_patient', mod(number, 3) = 0)
FROM jobs_epoch, generate_series(1, %s) AS number
"""

#: Each of these queries finds the jobs that broke a promise.
BROKEN = {
    "were left unfinished": "SELECT id FROM jobs_active",
    "did not complete": "SELECT id FROM jobs_completed WHERE status <> 'completed'",
    "did not apply each of their five steps exactly once": """
        SELECT id FROM jobs_completed LEFT JOIN chaos_steps ON job_id = id
        WHERE job_name LIKE '%.workflow'
        GROUP BY id HAVING count(name) <> 5 OR count(DISTINCT name) <> 5""",
    "saw both the message and the timeout": """
        SELECT job_id FROM chaos_steps WHERE name IN ('decide', 'confirm')
        GROUP BY job_id HAVING count(DISTINCT value) > 1""",
    "got the result of a step that was rolled back": """
        SELECT job_id FROM chaos_steps WHERE name IN ('open', 'close') GROUP BY job_id
        HAVING count(DISTINCT CASE name WHEN 'open' THEN claim::text ELSE value END) > 1""",
}

FIGURES = {
    "steps applied": "SELECT count(*) FROM chaos_steps",
    "attempts lost": "SELECT count(*) FROM job_attempts WHERE outcome = 'lost'",
    "races that the message won": """
        SELECT count(*) FROM chaos_steps JOIN jobs_completed ON id = job_id
        WHERE name = 'decide' AND value = 'True' AND payload ->> 'is_patient' = 'false'""",
    "races that the timeout won": """
        SELECT count(*) FROM chaos_steps WHERE name = 'decide' AND value = 'False'""",
}


def run_step_kills(folder: Path, *, workflows: int, kills: int, milliseconds: int = 5) -> Verdict:
    """Kill one of four workers every second while they run five-step workflows.

    Args:
        folder: an empty directory for the logs.
        workflows: how many.
        kills: how many, one per second. Fewer if no job is left.
        milliseconds: how long each step keeps its transaction open.
    """
    with site(folder, workers=4, maintenance=1, has_network=False) as made, made.connect() as db:
        made.environment |= {"PGJOBS_CHAOS_CONN_MAX_AGE": "600", "PGJOBS_CHAOS_STEPS": "on"}
        made.forks = workflows > FORKS_BEYOND
        db.execute(EFFECTS)
        db.execute(WORKFLOWS, [milliseconds, workflows])
        made.revive()
        wait_until(lambda: db.execute("SELECT 1 FROM chaos_steps").fetchone(), "a step has run")
        verdict = Verdict(figures={"kills": kill_workers(made, kills)})
        drain(made)
        for promise, query in BROKEN.items():
            if ids := [job_id for (job_id,) in db.execute(query)]:
                verdict.problems.append(f"{len(ids)} jobs {promise}: {ids[:10]}")
        for name, query in FIGURES.items():
            ((verdict.figures[name],),) = db.execute(query)
        if verdict.figures["steps applied"] != 5 * workflows:
            verdict.problems.append(f"there should be {5 * workflows} steps")
        judge_logs(verdict, made)
        leave(made, verdict)
        return verdict
