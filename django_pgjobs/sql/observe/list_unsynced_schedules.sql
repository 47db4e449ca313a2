-- list_unsynced_schedules: list the codebases whose running code disagrees with the stored schedules.
--
-- lost_after   interval  ignore a worker that was last seen longer ago than this
-- longer_than  interval  ignore a difference that is younger than this
--
-- Returns for each `owner` the `names` of the schedules, and the `age` of the difference.

-- The newest worker has the code that is being deployed, also in a rollback.
WITH newest AS (
    SELECT DISTINCT ON (worker.schedule_owner) worker.schedule_owner,
        worker.unsynced_schedules,
        -- Adding a worker with the same code doesn't restart the clock.
        min(worker.unsynced_since) OVER (PARTITION BY worker.schedule_owner, worker.unsynced_schedules) AS since
    FROM job_workers AS worker
    WHERE worker.heartbeat_at > statement_timestamp() - %(lost_after)s::interval
    ORDER BY worker.schedule_owner,
        worker.started_at DESC
)
SELECT newest.schedule_owner AS owner,
    newest.unsynced_schedules AS names,
    statement_timestamp() - newest.since AS age
FROM newest
WHERE newest.since < statement_timestamp() - %(longer_than)s::interval
ORDER BY newest.schedule_owner
