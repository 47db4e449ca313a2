-- matches_filter(job): whether a row of either job table has the name, queue, tenant and batch that a filter asks for.
(%(stored_names)s::text[] IS NULL OR @job.job_name = ANY (%(stored_names)s::text[]))
    AND (%(queue)s::text IS NULL OR @job.queue_name = %(queue)s::text)
    AND (%(tenants)s::bigint[] IS NULL OR @job.tenant_id = ANY (%(tenants)s::bigint[]))
    AND (%(batch_id)s::bigint IS NULL OR @job.batch_id = %(batch_id)s::bigint)

-- matches_unfinished_filter(job): whether a row of jobs_active also has its status and time of enqueue.
-- The hooks of Celery tasks match only by name or queue: purging or cancelling one leaves a chord waiting.
@matches_filter(@job)
    AND (@job.job_name <> @SETTLE OR %(stored_names)s::text[] IS NOT NULL OR %(queue)s::text IS NOT NULL)
    AND (%(status)s::job_status IS NULL OR @job.status = %(status)s::job_status)
    AND (%(since)s::timestamptz IS NULL OR @job.created_at >= %(since)s::timestamptz)
    AND (%(until)s::timestamptz IS NULL OR @job.created_at < %(until)s::timestamptz)
