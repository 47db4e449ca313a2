-- insert_batch: create an empty batch.
--
-- name  text  a display name; may be empty
--
-- Returns its `id`.
-- Locks   only the new row.
INSERT INTO job_batches (name)
VALUES (%(name)s::text)
RETURNING id
