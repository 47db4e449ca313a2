-- take_jobs: delete jobs and batches with all rows keyed by their ids, for put_jobs on another shard.
--
-- ids  bigint[]
--
-- Rows are transferred as JSON, because column order depends on the release that created a database.
-- Running jobs are skipped: the caller notices that they remain, and rolls back.
--
-- Returns one row with an array of JSON texts for each table.
-- Locks   the rows, until commit.
WITH active AS (@take_rows(jobs_active, gone.id = ANY (%(ids)s::bigint[]) AND gone.status <> 'running')),
completed AS (@take_rows(jobs_completed, gone.id = ANY (%(ids)s::bigint[]))),
attempts AS (@take_rows(job_attempts, gone.job_id = ANY (%(ids)s::bigint[]))),
cursors AS (@take_rows(job_cursors, gone.job_id = ANY (%(ids)s::bigint[]))),
dependencies AS (@take_rows(job_dependencies, gone.job_id = ANY (%(ids)s::bigint[]))),
outcomes AS (@take_rows(pgjobs_batch_outcomes, gone.batch_id = ANY (%(ids)s::bigint[]))),
batches AS (@take_rows(job_batches, gone.id = ANY (%(ids)s::bigint[])))
SELECT ARRAY(TABLE active) AS active,
    ARRAY(TABLE completed) AS completed,
    ARRAY(TABLE attempts) AS attempts,
    ARRAY(TABLE cursors) AS cursors,
    ARRAY(TABLE dependencies) AS dependencies,
    ARRAY(TABLE outcomes) AS outcomes,
    ARRAY(TABLE batches) AS batches
