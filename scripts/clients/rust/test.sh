# The tables must exist while the program compiles.
psql -Xq -v ON_ERROR_STOP=1 -f migrations/1_create.sql
touch src/main.rs
CARGO_TARGET_DIR=$CLIENTS_HOME/target cargo run --quiet
