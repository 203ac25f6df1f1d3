SELECT version, store_id::text AS store_id, is_moved, table_oid, pg_catalog.pg_is_in_recovery() AS is_standby,
    pg_catalog.current_setting('server_encoding') AS encoding,
    (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::bigint AS clock_us,
    -- Detect optional functions. These columns are false for a schema of the first release.
    coalesce(pg_catalog.has_function_privilege(
        pg_catalog.to_regprocedure('"cerrojo"."lock_take_away"(text, boolean, bigint, bigint)'), 'EXECUTE'), false) AS tells_ends,
    coalesce(pg_catalog.has_function_privilege(
        pg_catalog.to_regprocedure('"cerrojo"."lock_blockers"(text)'), 'EXECUTE'), false) AS names_blockers,
    coalesce(pg_catalog.has_function_privilege(pg_catalog.to_regproc('"cerrojo"."lock_sharing"')::oid, 'EXECUTE'), false) AS has_shares,
    coalesce(pg_catalog.has_function_privilege(pg_catalog.to_regproc('"cerrojo"."lock_reserve"')::oid, 'EXECUTE'), false) AS has_single_calls
FROM "cerrojo"."lock_about"()
