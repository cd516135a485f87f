# dbt builds each kind of model with four threads, and again after the data has changed.
dbt build
sed -i 's/south,7/south,70/' seeds/orders.csv
dbt build
PGOPTIONS=-csearch_path=analytics psql -XAt <<'SQL' | grep -x '85|85|85|70|4'
SELECT (SELECT sum(total) FROM totals), (SELECT sum(total) FROM by_merge), (SELECT sum(total) FROM by_delete_insert),
  (TABLE largest), (SELECT count(*) FROM changes)
SQL
dbt docs generate
grep -o 'what each customer has paid' target/catalog.json
