# scripts/bench --changes: logical replication beside PostgreSQL's. Sourced by scripts/bench, never run.
#
# Each server has pgbench's tables twice: in `postgres` without a slot, and in `streamed` with one. A second
# PostgreSQL and Pontoon subscribe to the first.
# shellcheck shell=bash disable=SC2154,SC2034 # scripts/bench and bench-lib.sh share these variables.

clients=8
large_rows=1000000
memory_mb=1024
peer_port=$(free_port)
results=$work/results
export PGTZ=UTC

# within SERVER DATABASE
within() {
  on "$1"
  PGDATABASE=$2
}

# tpcb FLAG...: runs TPC-B, and prints its rate.
tpcb() { pgbench -n -M prepared -c "$clients" -j 2 "$@" | awk '/^tps = /{print $3}'; }

# consume FLAG...: becomes the consumer of the slot, which writes to standard output.
consume() {
  exec "$pgbin/pg_recvlogical" -d streamed -S bench --start --no-loop -s 1 -F 1 -f - -o include-timestamp \
    -o skip-empty-xacts "$@"
}

# drain: consumes all that the slot holds, and prints the milliseconds and the count of commits.
drain() {
  local end began commits
  end=$(sql "SELECT pg_logical_emit_message(true, 'bench', '')" >/dev/null && sql 'SELECT pg_current_wal_lsn()')
  began=$(now_ms)
  commits=$(consume --endpos "$end" | awk '/^COMMIT/{n++} END{print n + 0}')
  echo "$(($(now_ms) - began)) $commits"
  until [ "$(sql 'SELECT count(*) FROM pg_replication_slots WHERE active')" = 0 ]; do sleep 0.05; done
}

# followed FLAG...: runs TPC-B beside a consumer, and prints its rate and the output of bench-delays.py.
followed() {
  local consumer reader rate end
  mkfifo "$work/stream"
  python3 scripts/bench-delays.py <"$work/stream" >"$work/delays" &
  reader=$!
  consume >"$work/stream" 2>/dev/null &
  consumer=$!
  sleep 1
  rate=$(tpcb -T "$seconds" "$@")
  end=$(sql 'SELECT pg_current_wal_lsn()')
  until [ "$(sql "SELECT confirmed_flush_lsn >= '$end' FROM pg_replication_slots")" = t ]; do sleep 0.1; done
  kill "$consumer"
  wait "$consumer" "$reader" || true
  rm "$work/stream"
  echo "$rate $(cat "$work/delays")"
}

# stream_round SERVER: appends one round of each measure of the publisher to its results.
stream_round() {
  local plain
  within "$1" postgres
  plain=$(tpcb -T "$seconds")
  within "$1" streamed
  tpcb -T "$seconds" | awk -v plain="$plain" '{print plain, $1 / plain}' >>"$results/slot.$1"
  drain | awk '{print $2 * 1000 / $1}' >>"$results/drain.$1"
  followed | awk -v plain="$plain" '{print $1 / plain, $3, $4}' >>"$results/full.$1"
  followed --rate $((${plain%.*} / 2)) >>"$results/half.$1"
}

# row TITLE MEASURE COLUMN DECIMALS: prints the medians of both servers, with their extremes.
row() {
  local who statistic figures=()
  for who in pn pg; do
    for statistic in median min max; do figures+=("$(stat_of "$results/$2.$who" "$3" "$statistic")"); done
  done
  LC_ALL=C printf "%-58s %8.$4f (%.$4f-%.$4f)\t%8.$4f (%.$4f-%.$4f)\n" "$1" "${figures[@]}"
}

# apply SERVER: lets its subscription catch up with the publisher, and prints the milliseconds that this takes.
apply() {
  local mark began
  mark=$(within pg streamed && sql 'SELECT max(id) FROM marks')
  within "$1" applied
  began=$(now_ms)
  sql "ALTER SUBSCRIPTION $1 ENABLE"
  until [ "$(sql 'SELECT max(id) FROM marks')" = "$mark" ]; do sleep 0.05; done
  echo $(($(now_ms) - began))
  sql "ALTER SUBSCRIPTION $1 DISABLE"
}

# restart_pontoon FLAG...
restart_pontoon() {
  kill "$pn_pid"
  wait "$pn_pid" || true
  pn_node pn "$pn_port" "$rpc_port" "$admin_port" "$@"
  pn_pid=$!
  until_answer pn
}

peak_mb() { awk '/^VmHWM/{printf "%.0f", $2 / 1024}' "/proc/$pn_pid/status"; }

say "starting two PostgreSQL servers and a node"
init_pg
printf '%s\n' 'wal_level = logical' 'wal_retrieve_retry_interval = 50ms' >>"$work/pg/data/postgresql.conf"
cp -a "$work/pg" "$work/peer"
pg_server pg "$pg_port"
pg_pid=$!
pg_server peer "$peer_port"
pg_more=$!
pn_node pn "$pn_port" "$rpc_port" "$admin_port"
pn_pid=$!
for who in pg pn; do
  until_answer "$who"
  sql 'CREATE DATABASE streamed'
  for database in postgres streamed; do pgbench -i -q -s 10 "$database" >/dev/null 2>&1; done
  # The first run after a load is slower.
  for database in postgres streamed; do tpcb -T "$seconds" "$database" >/dev/null; done
  within "$who" streamed
  sql "SELECT pg_create_logical_replication_slot('bench', 'test_decoding')" >/dev/null
done

say "publishing: $rounds rounds of $seconds s of TPC-B with $clients clients"
for round in $(seq 1 "$rounds"); do
  if ((round % 2)); then order='pg pn'; else order='pn pg'; fi
  for who in $order; do stream_round "$who"; done
done
printf '%-58s %8s\t\t%8s\n' '' pontoon postgres
row 'without a slot, a second' slot 1 0
row 'with a slot, as a share of that (target 0.85)' slot 2 2
row 'with a slot and its consumer' full 1 2
row '  median delay, ms' full 2 1
row '  99th percentile, ms (target 100)' full 3 1
row 'at half the rate: median delay, ms' half 3 1
row '  99th percentile, ms' half 4 1
row 'a backlog is sent, transactions a second' drain 1 0

say "sending a transaction of $large_rows rows, with a budget of $memory_mb MiB"
restart_pontoon --memory-bytes "${memory_mb}MiB"
for who in pg pn; do
  within "$who" streamed
  drain >/dev/null
  began=$(now_ms)
  sql 'UPDATE pgbench_accounts SET abalance = abalance + 1'
  echo "  $who: written in $(($(now_ms) - began)) ms, sent in $(drain | cut -d' ' -f1) ms"
  sql "SELECT pg_drop_replication_slot('bench')" >/dev/null
done
echo "  the node's peak is $(peak_mb) MiB"

say "subscribing: $rounds rounds"
restart_pontoon
within pg streamed
sql 'CREATE TABLE marks (id serial PRIMARY KEY); CREATE PUBLICATION bench FOR ALL TABLES'
for who in peer pn; do
  until_answer "$who"
  sql 'CREATE DATABASE applied'
  within "$who" applied
  pgbench -i -q -I dtp >/dev/null 2>&1
  sql 'CREATE TABLE marks (id int PRIMARY KEY)'
  began=$(now_ms)
  sql "CREATE SUBSCRIPTION $who CONNECTION 'host=127.0.0.1 port=$pg_port user=postgres dbname=streamed'
    PUBLICATION bench" 2>/dev/null
  until [ "$(sql "SELECT bool_and(srsubstate IN ('s', 'r')) FROM pg_subscription_rel")" = t ]; do sleep 0.1; done
  echo "  $who copies the tables in $(($(now_ms) - began)) ms"
  sql "ALTER SUBSCRIPTION $who DISABLE"
done
each=$((seconds * 500))
for round in $(seq 1 "$rounds"); do
  within pg streamed
  tpcb -t "$each" >/dev/null
  sql 'INSERT INTO marks DEFAULT VALUES'
  if ((round % 2)); then order='peer pn'; else order='pn peer'; fi
  for who in $order; do echo $((each * clients * 1000 / $(apply "$who"))) >>"$results/apply.${who/peer/pg}"; done
done
row 'a backlog is applied, transactions a second' apply 1 0

say "applying a transaction of $large_rows rows, with a budget of $memory_mb MiB"
restart_pontoon --memory-bytes "${memory_mb}MiB"
within pg streamed
sql 'UPDATE pgbench_accounts SET abalance = abalance + 1; INSERT INTO marks DEFAULT VALUES'
for who in peer pn; do echo "  $who: $(apply "$who") ms"; done
echo "  the node's peak is $(peak_mb) MiB"

totals='SELECT sum(abalance), (SELECT count(*) FROM pgbench_history) FROM pgbench_accounts'
[ "$(within pg streamed && sql "$totals")" = "$(within pn applied && sql "$totals")" ] ||
  { echo "the subscriber's rows differ from the publisher's" >&2 && exit 1; }
