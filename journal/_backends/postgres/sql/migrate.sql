-- Install this release's routines and views in a journal. Other processes may go on writing.
DO $migrate$
DECLARE
    is_new boolean := to_regclass(':schema.header') IS NULL;
    has_outbox_v11 boolean := to_regproc(':schema.send_v11') IS NOT NULL;
    routine record;
    holder record;
BEGIN
{first_step}
    IF (SELECT format_version FROM :schema.header) <> {format_version} THEN
        RAISE 'the journal does not have format {format_version}; run `journal store migrate` without --sql for details';
    END IF;
    IF (SELECT schema_version FROM :schema.header) >= {routines_version} THEN
        RETURN;
    END IF;

    -- A replaced routine keeps its owner and privileges. An added one must belong to the journal's owner too.
    PERFORM set_config('role', pg_get_userbyid(relowner), true) FROM pg_class WHERE oid = ':schema.header'::regclass;

    -- Replacing a view waits for the transactions that have read it, and blocks its later readers. Give up before the
    -- default deadlock_timeout, at which the server might abort one of those instead.
    SET LOCAL lock_timeout = '500ms';

    EXECUTE $routines$
{routines}
    $routines$;

    -- All other routines run with the privileges of their caller. An existing journal keeps its grants to PUBLIC,
    -- until the next call of grant_access.
    IF is_new THEN
        REVOKE ALL ON FUNCTION
            :schema.enqueue_v11, :schema.send_v11, :schema.answer_queries, :schema.barrier, :schema.apply_batch,
            :schema.apply_action
        FROM PUBLIC;
    END IF;

    -- Version 11 has replaced the outbox's two functions. Exactly those who could call one can call its successor.
    IF NOT is_new AND NOT has_outbox_v11 THEN
        FOR routine IN
            SELECT to_regproc(':schema.' || name || '_v6') AS old, (':schema.' || name || '_v11')::regproc AS new
            FROM unnest(ARRAY['enqueue', 'send']) AS name
        LOOP
            -- A new function is open to PUBLIC, and to the roles that ALTER DEFAULT PRIVILEGES has named.
            EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', routine.new);
            FOR holder IN
                SELECT grantee::regrole AS role FROM pg_proc, aclexplode(proacl)
                WHERE oid = routine.new AND grantee <> proowner
            LOOP
                EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', routine.new, holder.role);
            END LOOP;
            CONTINUE WHEN routine.old IS NULL;

            -- The old function only stays to tell a process of an earlier release what is wrong. Replace it before
            -- reading its grants. Otherwise an operator's REVOKE could commit in between, and we would undo it.
            EXECUTE format(
                'CREATE OR REPLACE FUNCTION %s(%s) RETURNS bigint LANGUAGE plpgsql SECURITY INVOKER AS %L',
                routine.old, pg_get_function_arguments(routine.old), $body$
                BEGIN
                    RAISE feature_not_supported USING MESSAGE = 'the event was not enqueued, because the journal has '
                        'been migrated for a newer release of effect-journal; upgrade this process, then retry';
                END $body$);
            FOR holder IN
                SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role,
                    CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END AS option
                FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner))) WHERE oid = routine.old
            LOOP
                EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s %s', routine.new, holder.role, holder.option);
            END LOOP;
        END LOOP;
    END IF;

    -- This comes last, because a process that opens the journal waits for the row's lock.
    UPDATE :schema.header SET schema_version = {routines_version};
END $migrate$;
