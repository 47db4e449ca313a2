-- take_jobs: delete jobs and batches with all rows keyed by their ids, for put_jobs on another shard.
--
-- ids  bigint[]
--
-- Rows are transferred as JSON, because column order depends on the release that created a database.
-- Running jobs are skipped: the caller notices that they remain, and rolls back.
--
-- Returns one row with an array of JSON texts for each table.
-- Locks   the rows, until commit.
WITH active AS (
    DELETE FROM jobs_active AS gone
    WHERE gone.id = ANY (%(ids)s::bigint[])
        AND gone.status <> 'running'
    RETURNING to_jsonb(gone)::text
),
completed AS (
    DELETE FROM jobs_completed AS gone WHERE gone.id = ANY (%(ids)s::bigint[]) RETURNING to_jsonb(gone)::text
),
attempts AS (
    DELETE FROM job_attempts AS gone WHERE gone.job_id = ANY (%(ids)s::bigint[]) RETURNING to_jsonb(gone)::text
),
cursors AS (
    DELETE FROM job_cursors AS gone WHERE gone.job_id = ANY (%(ids)s::bigint[]) RETURNING to_jsonb(gone)::text
),
dependencies AS (
    DELETE FROM job_dependencies AS gone WHERE gone.job_id = ANY (%(ids)s::bigint[]) RETURNING to_jsonb(gone)::text
),
outcomes AS (
    DELETE FROM pgjobs_batch_outcomes AS gone WHERE gone.batch_id = ANY (%(ids)s::bigint[]) RETURNING to_jsonb(gone)::text
),
batches AS (
    DELETE FROM job_batches AS gone WHERE gone.id = ANY (%(ids)s::bigint[]) RETURNING to_jsonb(gone)::text
)
SELECT ARRAY(TABLE active) AS active,
    ARRAY(TABLE completed) AS completed,
    ARRAY(TABLE attempts) AS attempts,
    ARRAY(TABLE cursors) AS cursors,
    ARRAY(TABLE dependencies) AS dependencies,
    ARRAY(TABLE outcomes) AS outcomes,
    ARRAY(TABLE batches) AS batches
