-- discard_output: delete the text that handlers have discarded.
--
-- pieces     jsonb  a list of store.output.NewPiece, each of which replaces the earlier rows of its section
-- worker_id  text
--
-- Safe to repeat.
--
-- Returns nothing.
-- Locks   the deleted rows, until commit.
-- Index   jobs_active_pkey, pgjobs_output_pkey
DELETE FROM pgjobs_output AS gone
USING jsonb_to_recordset(%(pieces)s::jsonb) AS given (id bigint, fence_token bigint, number integer, step integer, in_step boolean)
CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
WHERE gone.job_id = job.id
    AND (gone.claim, gone.number) < (job.claims, given.number)
    AND gone.step = given.step
    AND gone.in_step = given.in_step
