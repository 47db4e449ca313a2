-- append_output: store the text that a worker's handlers have written.
--
-- pieces     jsonb  a list of store.output.NewPiece
-- worker_id  text
--
-- Safe to repeat. The job isn't locked: a row that commits just after its lease was lost has an earlier claim.
--
-- Returns nothing.
-- Locks   the new rows, until commit.
-- Index   jobs_active_pkey
INSERT INTO pgjobs_output (job_id, tenant_id, claim, number, step, in_step, is_closed, is_cut, text, plain_length, is_discard)
SELECT given.id, job.tenant_id, job.claims, given.number, given.step, given.in_step, given.is_closed, given.is_cut, given.text,
    given.plain_length, given.is_discard
FROM jsonb_to_recordset(%(pieces)s::jsonb) AS given (
    id bigint, fence_token bigint, number integer, step integer, in_step boolean, is_closed boolean, is_cut boolean, text text,
    plain_length integer, is_discard boolean
)
CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
ON CONFLICT DO NOTHING
