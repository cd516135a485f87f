//! The extensions for operators, in the initial database and in others.

use super::{connect, connect_to, engine};

/// The number of catalog tables that list `pontoon_internal` or an object in it.
const LISTED: &str = "SELECT count(DISTINCT listed) FROM (\
    SELECT 1 FROM pg_namespace WHERE oid = 15000 \
    UNION SELECT 2 FROM pg_class WHERE relnamespace = 15000 \
    UNION SELECT 3 FROM pg_proc WHERE pronamespace = 15000 \
    UNION SELECT 4 FROM pg_attribute WHERE attrelid = 15001 \
    UNION SELECT 5 FROM pg_depend WHERE objid = 15000 \
    UNION SELECT 6 FROM pg_views WHERE schemaname = 'pontoon_internal' \
    UNION SELECT 7 FROM information_schema.columns WHERE table_schema = 'pontoon_internal' \
    UNION SELECT 8 FROM pg_extension WHERE extname = 'pontoon') found (listed)";

#[tokio::test(flavor = "multi_thread")]
async fn a_new_database_lists_the_cluster_views_only_with_their_extension() {
    let engine = engine().await;
    let mut initial = connect(&engine);
    initial.check(LISTED, "8\nSELECT 1").await;
    initial
        .check("CREATE DATABASE shop", "CREATE DATABASE")
        .await;
    let mut shop = connect_to(&engine, "shop");
    shop.check(LISTED, "0\nSELECT 1").await;
    shop.check(
        "SELECT FROM pontoon_internal.sizes, pg_stat_statements WHERE false",
        "SELECT 0",
    )
    .await;
    shop.check("CREATE EXTENSION pg_stat_statements", "CREATE EXTENSION")
        .await;
    shop.check("CREATE EXTENSION pontoon", "CREATE EXTENSION")
        .await;
    shop.check(LISTED, "8\nSELECT 1").await;
    shop.check("DROP EXTENSION pontoon", "DROP EXTENSION").await;
    shop.check(LISTED, "0\nSELECT 1").await;
}
