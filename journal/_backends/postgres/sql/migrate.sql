-- Create a journal, or replace the routines and views of an earlier release. Other processes may go on writing.
DO $migrate$
DECLARE
    is_new boolean := to_regclass(':schema.header') IS NULL;
BEGIN
    IF is_new THEN
        -- CREATE SCHEMA IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
        IF to_regnamespace(':schema') IS NULL THEN
            CREATE SCHEMA :schema;
        END IF;
        SET LOCAL search_path = :schema, pg_temp;
        EXECUTE $tables$
{tables}
        $tables$;
        SET LOCAL search_path = pg_catalog, pg_temp;
    END IF;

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
            :schema.enqueue_v6, :schema.send_v6, :schema.answer_queries, :schema.barrier, :schema.apply_batch,
            :schema.apply_action
        FROM PUBLIC;
    END IF;

    -- This comes last, because a process that opens the journal waits for the row's lock.
    UPDATE :schema.header SET schema_version = {routines_version};
END $migrate$;
