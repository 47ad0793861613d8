CREATE EXTENSION amcheck;
-- A health check that runs too early has this time to reach the temporary server.
SELECT pg_sleep(3);
CREATE TABLE migrations (version integer PRIMARY KEY);
