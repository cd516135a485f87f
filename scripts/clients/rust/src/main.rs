//! sqlx and tokio-postgres. The macros of sqlx ask the server, at compile time, for the type of each column and
//! whether it can be NULL, so the annotations of the variables here are assertions too.

use std::error::Error;
use std::pin::pin;

use futures_util::future::try_join_all;
use sqlx::postgres::{PgListener, PgPool};
use tokio_postgres::NoTls;
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

#[derive(sqlx::Type, Debug, PartialEq)]
#[sqlx(type_name = "mood", rename_all = "lowercase")]
enum Mood {
    Sad,
    Glad,
}

async fn with_sqlx(url: &str) -> Result<(), Box<dyn Error>> {
    let pool = PgPool::connect(url).await?;
    sqlx::raw_sql("DROP TABLE posts, users; DROP TYPE mood")
        .execute(&pool)
        .await?;
    sqlx::migrate!().run(&pool).await?;
    sqlx::migrate!().run(&pool).await?;
    let mut listener = PgListener::connect_with(&pool).await?;
    listener.listen("users").await?;

    let mut transaction = pool.begin().await?;
    let insert = sqlx::query_scalar!(
        "INSERT INTO users (name, mood) VALUES ($1, $2) RETURNING id",
        "ann",
        Mood::Glad as Mood
    );
    let id: i64 = insert.fetch_one(&mut *transaction).await?;
    sqlx::query!("NOTIFY users, 'new'")
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await?;
    assert_eq!(listener.recv().await?.payload(), "new");

    let user = sqlx::query!(
        r#"SELECT name, mood AS "mood: Mood" FROM users WHERE id = $1"#,
        id
    );
    let user = user.fetch_one(&pool).await?;
    let found: (String, Option<Mood>) = (user.name, user.mood);
    assert_eq!(found, ("ann".to_owned(), Some(Mood::Glad)));

    let joined =
        sqlx::query!("SELECT u.name, p.tags FROM users u LEFT JOIN posts p ON p.author = u.id");
    let joined = joined.fetch_one(&pool).await?;
    let found: (String, Option<Vec<String>>) = (joined.name, joined.tags);
    assert_eq!(found, ("ann".to_owned(), None));
    Ok(())
}

async fn with_tokio_postgres(url: &str) -> Result<(), Box<dyn Error>> {
    let (mut client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    let sink = client
        .copy_in("COPY posts (id, author) FROM STDIN BINARY")
        .await?;
    let mut writer = pin!(BinaryCopyInWriter::new(sink, &[Type::INT4, Type::INT8]));
    for id in 0..100_i32 {
        writer.as_mut().write(&[&id, &1_i64]).await?;
    }
    assert_eq!(writer.finish().await?, 100);

    let tag = client
        .prepare("UPDATE posts SET tags = $1 WHERE id = $2")
        .await?;
    let (shared, tag) = (&client, &tag);
    let pipelined =
        (0..50_i32).map(|id| async move { shared.execute(tag, &[&vec!["x"], &id]).await });
    assert_eq!(try_join_all(pipelined).await?, [1; 50]);
    let moods = client.prepare("SELECT array_agg(mood) FROM users").await?;
    assert_eq!(moods.columns()[0].type_().name(), "_mood");

    let transaction = client.transaction().await?;
    let portal = transaction
        .bind("SELECT id FROM posts WHERE tags <> '{}'", &[])
        .await?;
    for expected in [30, 20] {
        assert_eq!(transaction.query_portal(&portal, 30).await?.len(), expected);
    }
    let refused = transaction.execute("DELETE FROM users", &[]).await.err();
    assert_eq!(
        refused.as_ref().and_then(|error| error.code()),
        Some(&SqlState::FOREIGN_KEY_VIOLATION)
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::var("DATABASE_URL")?;
    with_sqlx(&url).await?;
    with_tokio_postgres(&url).await
}
