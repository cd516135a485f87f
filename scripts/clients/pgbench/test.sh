# pgbench creates its tables and runs TPC-B in each protocol mode. The balances then agree with the history.
pgbench -i --foreign-keys --partitions 2
for mode in simple extended prepared; do
  pgbench -n -M $mode -c 4 -t 25 --max-tries 100 | grep 'actually processed: 100/100'
done
pgbench -n -S -c 20 -t 20 | grep 'actually processed: 400/400'
psql -XAt <<'SQL' | grep -x '300|t'
SELECT count(*), sum(delta) = ALL (ARRAY[(SELECT sum(abalance) FROM pgbench_accounts),
  (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches)])
FROM pgbench_history
SQL
