# PgBouncer pools by transaction. It checks a client's password with the verifier that a function reads,
# and logs in with the keys of that SCRAM exchange.
psql -Xq -c 'DROP ROLE IF EXISTS pooled' -c "CREATE ROLE pooled LOGIN PASSWORD 'secret'" \
  -c "ALTER DATABASE $PGDATABASE OWNER TO pooled"
psql -Xq -c "CREATE FUNCTION lookup(wanted text, OUT login text, OUT verifier text) LANGUAGE plpgsql SECURITY DEFINER
  AS 'BEGIN SELECT usename, passwd FROM pg_shadow WHERE usename = wanted INTO login, verifier; END'"
# PgBouncer refuses to run as root, and listens on a socket in a directory that its user can reach.
sockets=$(mktemp -d)
chmod 777 "$sockets"
echo "\"$PGUSER\" \"\"" >"$sockets/users"
cat >"$sockets/pgbouncer.ini" <<INI
[databases]
* = host=$PGHOST port=$PGPORT auth_user=$PGUSER
[pgbouncer]
unix_socket_dir = $sockets
listen_port = 6432
auth_type = scram-sha-256
auth_file = $sockets/users
auth_query = SELECT * FROM lookup(\$1)
pool_mode = transaction
default_pool_size = 3
INI
pgbouncer $([ "$(id -u)" != 0 ] || echo --user nobody) "$sockets/pgbouncer.ini" &
trap "kill $!; rm -r $sockets" EXIT
export PGHOST=$sockets PGPORT=6432 PGUSER=pooled PGPASSWORD=secret
until pg_isready -q; do sleep 0.1; done

(PGPASSWORD=wrong psql -Xc '' 2>&1 || true) | grep 'authentication failed'
psql -XAtc 'SELECT current_user' | grep -x pooled
pgbench -i -I dtp
psql -Xq -c 'INSERT INTO pgbench_branches VALUES (1, 0)'
pgbench -n -M extended -c 12 -t 10 --max-tries 100 | grep 'actually processed: 120/120'
# PgBouncer restores each client's settings from the values that the server reports.
PGTZ=Asia/Tokyo psql -XAtc 'SHOW TimeZone' | grep -x Asia/Tokyo
PGTZ=Europe/Oslo psql -XAtc 'SHOW TimeZone' | grep -x Europe/Oslo
(timeout -s INT 2 psql -Xc 'SELECT pg_sleep(200)' 2>&1 || true) | grep 'canceling statement due to user request'
