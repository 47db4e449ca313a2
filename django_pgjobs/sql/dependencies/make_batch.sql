-- make_batch: write a batch, to which jobs can be added.
--
-- name  text  for people; may be empty
--
-- Returns its `id`.
-- Locks   only the new row.
INSERT INTO job_batches (name)
VALUES (%(name)s::text)
RETURNING id
