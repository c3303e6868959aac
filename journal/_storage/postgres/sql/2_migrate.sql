-- The steps with which a migration replaces the index rows. They run with the privileges of their caller, which must own
-- the schema.
--
-- Each step replaces the token of the step before it. A step therefore fails if a crash has lost an earlier one, or if
-- another process has started the migration again.

CREATE TYPE :schema.migration_step AS (
    name text, previous_token text, token text, low bytea, high bytea, kept_tables bytea[], deletes bytea[],
    puts :schema.map[], format_version integer
);

CREATE FUNCTION :schema.apply_migration_step(request jsonb) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET enable_seqscan = off SET jit = off AS $$
DECLARE
    s :schema.migration_step := jsonb_populate_record(CAST(NULL AS :schema.migration_step), request);
BEGIN
    UPDATE :schema.header SET migration_token = s.token
    WHERE format_version < s.format_version AND (s.name = 'start' OR migration_token = s.previous_token);
    IF NOT FOUND THEN
        RAISE 'another process has taken over the migration, or a crash has undone a step' USING ERRCODE = 'JR011';
    END IF;

    CASE s.name
    WHEN 'start' THEN
        NULL;
    WHEN 'clear_rows' THEN
        DELETE FROM :schema.map WHERE key > s.low AND key <= s.high AND substr(key, 1, 1) <> ALL (s.kept_tables);
    WHEN 'change_rows' THEN
        DELETE FROM :schema.map WHERE key = ANY (s.deletes);
        INSERT INTO :schema.map SELECT * FROM unnest(s.puts)
        ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
    WHEN 'finish' THEN
        UPDATE :schema.header SET (format_version, migration_token) = (s.format_version, NULL);
    END CASE;
END $$;

CREATE PROCEDURE :schema.migrate_v2(request jsonb) LANGUAGE plpgsql AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM :schema.apply_migration_step(request), :schema.barrier();
    COMMIT;
END $$;
