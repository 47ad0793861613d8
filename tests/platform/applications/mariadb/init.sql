-- A health check that runs too early has this time to reach the temporary server.
DO SLEEP(3);
CREATE TABLE entries (number bigint PRIMARY KEY);
