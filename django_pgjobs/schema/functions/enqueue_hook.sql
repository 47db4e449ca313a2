-- Enqueues the `on_failure` job of a job that did not succeed.
--
-- It runs in the statement that ends the job, so both commit together.
CREATE FUNCTION enqueue_hook(
    ended_id         bigint,
    ended_status     job_status,
    ended_name       text,
    tenant           bigint,
    ended_arguments  jsonb,
    ended_version    integer,
    ended_meta       jsonb
)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    hook job_hooks;
    hook_id bigint;
    older_job jsonb;
    inherited jsonb;
    tags jsonb;
BEGIN
    SELECT * INTO hook FROM job_hooks WHERE job_hooks.job_name = ended_name;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    -- An older job's arguments may have other names. Its hook gets them all, and drops the extra ones after `upcast`.
    older_job := ended_meta -> 'older_job';
    IF older_job IS NULL AND ended_version < greatest(
        hook.version,
        (SELECT declared.payload_version FROM pgjobs_declarations AS declared WHERE declared.job_name = ended_name)
    ) THEN
        older_job := jsonb_build_array(ended_name, ended_version);
    END IF;
    hook_id := pgjobs_enqueue(
        hook.hook_name,
        (
            SELECT coalesce(jsonb_object_agg(given.key, given.value), '{}')
            FROM jsonb_each(ended_arguments) AS given
            WHERE hook.arguments IS NULL OR older_job IS NOT NULL OR given.key = ANY (hook.arguments)
        ),
        queue => hook.queue_name,
        priority => hook.priority,
        max_attempts => hook.max_attempts,
        tenant => tenant,
        payload_version => least(ended_version, hook.version)
    );
    -- What the request knew, such as the schema of a tenant, holds for the hook too.
    SELECT jsonb_object_agg(given.key, given.value)
    INTO inherited
    FROM jsonb_each(CASE WHEN jsonb_typeof(ended_meta) = 'object' THEN ended_meta END) AS given
    WHERE given.key IN ('data', 'language', 'active_zone', 'tenant_key', 'safe_text', 'parent_tags');
    -- For an erasure. Not as `tags`, because cancelling a job by its tag must not cancel its hook.
    tags := coalesce(ended_meta -> 'tags', '[]') || coalesce(ended_meta -> 'source_tags', '[]');
    IF tags <> '[]' THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('source_tags', tags);
    END IF;
    IF older_job IS NOT NULL THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('older_job', older_job);
    END IF;
    -- The order of dict keys describes all arguments, so add which the hook has, and how many dicts each has.
    IF ended_meta ? 'key_order' THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('source_order', jsonb_build_array(
            ended_meta -> 'key_order',
            (
                SELECT jsonb_agg(jsonb_build_array(
                    hook.arguments IS NULL OR older_job IS NOT NULL OR given.key = ANY (hook.arguments),
                    (
                        SELECT count(*)
                        FROM jsonb_path_query(given.value, 'strict $.** ? (@.type() == "object")') AS dict
                        WHERE (SELECT count(*) FROM jsonb_object_keys(dict)) > 1
                    )
                ) ORDER BY given.position)
                FROM jsonb_each(ended_arguments) WITH ORDINALITY AS given (key, value, position)
            )
        ));
    END IF;
    IF inherited IS NOT NULL THEN
        UPDATE jobs_active AS job SET meta = inherited WHERE job.id = hook_id;
    END IF;
    -- For context.parents.
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status)
    VALUES (hook_id, ended_id, false, 'failure', ended_status);
    RETURN hook_id;
END
$$;
