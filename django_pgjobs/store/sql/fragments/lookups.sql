-- Lookups in the history by id, which plan and lock only the partitions that they need: see docs/internals/history.md.
-- Each call plans a query on jobs_completed_pkey, so pass all ids at once.

-- with_history_locked(ids): an array of ids, unchanged, because the parent table has no rows of its own.
-- Naming it locks it before the statement takes its snapshot, so no partition is dropped in between.
@ids || ARRAY(SELECT parent_table.id FROM ONLY jobs_completed AS parent_table)

-- finished_jobs(ids): `id`, `tenant_id`, `completed_at`, `status` and `fingerprint` of the finished jobs in an array.
pgjobs_find_finished(@with_history_locked(@ids))

-- finished_rows(ids): their whole rows, which a producer's role may not read.
pgjobs_read_finished(@with_history_locked(@ids))

-- is_in_lifetimes(time): whether a time is in the result of read_lifetimes, or may have come after that statement.
(@time BETWEEN coalesce(%(since)s::timestamptz, '-infinity') AND coalesce(%(until)s::timestamptz, 'infinity') OR @time >= %(recent)s::timestamptz)
