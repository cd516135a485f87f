# Liquibase applies a changelog, reads the schema back through JDBC's metadata, and rolls the changes back.
libraries=$CLIENTS_HOME/node_modules/liquibase/dist/liquibase/internal/lib
jars=$(printf "$libraries/%s.jar:" liquibase-core picocli postgresql snakeyaml opencsv commons-{io,lang3,text})
liquibase() {
  java -XX:TieredStopAtLevel=1 -cp "$jars" liquibase.integration.commandline.LiquibaseCommandLine \
    --url "jdbc:postgresql://$PGHOST:$PGPORT/$PGDATABASE" --username "$PGUSER" "$@"
}
liquibase update --changelog-file changelog.yaml
psql -XAtc 'SELECT email FROM users' | grep -x a@example.com
liquibase generate-changelog --changelog-file found.postgresql.sql
for part in 'VARCHAR(200) NOT NULL' 'CREATE VIEW "authors"' 'INDEX "posts_author"' '"by_user" FOREIGN KEY'; do
  grep -F "$part" found.postgresql.sql
done
liquibase rollback-count 2 --changelog-file changelog.yaml
psql -XAtc "SELECT to_regclass('users') IS NULL" | grep -x t
