# sysbench retries a transaction that fails with 40001 or 40P01, so every event completes.
options=(--db-driver=pgsql --pgsql-host="$PGHOST" --pgsql-port="$PGPORT" --pgsql-user="$PGUSER"
  --pgsql-db="$PGDATABASE" --tables=2 --table-size=2000 --threads=4 --time=0 --events=100)
sysbench "${options[@]}" oltp_read_write prepare
for workload in oltp_read_write oltp_point_select oltp_update_index select_random_ranges; do
  sysbench "${options[@]}" $workload run | grep -E 'total number of events: +100$'
done
psql -XAtc 'SELECT count(*) FROM sbtest1' | grep -x 2000
sysbench "${options[@]}" oltp_read_write cleanup
