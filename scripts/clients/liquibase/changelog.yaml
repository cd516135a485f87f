databaseChangeLog:
  - changeSet:
      id: create
      author: test
      changes:
        - createTable:
            tableName: users
            columns:
              - column: { name: id, type: bigint, autoIncrement: true, constraints: { primaryKey: true } }
              - column: { name: email, type: varchar(40), constraints: { nullable: false, unique: true } }
        - createTable:
            tableName: posts
            columns:
              - column: { name: author, type: bigint, constraints: { references: users(id), foreignKeyName: by_user } }
        - createView: { viewName: authors, selectQuery: SELECT DISTINCT author FROM posts }
  - changeSet:
      id: fill
      author: test
      preConditions:
        - foreignKeyConstraintExists: { foreignKeyName: by_user, foreignKeyTableName: posts }
      changes:
        - insert: { tableName: users, columns: [column: { name: email, value: a@example.com }] }
        - modifyDataType: { tableName: users, columnName: email, newDataType: varchar(200) }
        - createIndex: { tableName: posts, indexName: posts_author, columns: [column: { name: author }] }
      rollback: DROP INDEX posts_author; DELETE FROM users
