//! Binds test statements against an in-memory catalog of tables and views.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, INFORMATION_SCHEMA, Identity, IndexColumn, IndexDesc, IndexKind,
    PG_CATALOG, PUBLIC, RelationKind, SchemaDesc, TableDesc,
};
use pontoon_parse::statement::{
    ConstraintKind, CreateTable, CreateView, Name, SchemaChange, Statement, TableElement,
};
use pontoon_types::testing::FixedContext;
use pontoon_types::{NoUserTypes, Oid, PgType};

use crate::tree::{BoundStatement, ColId, Column};
use crate::{BindContext, Binder, StoredKind, canonical, resolve_type};

/// Resolves every relation name to the same sequence.
pub(crate) const FIXED_CONTEXT: FixedContext = FixedContext {
    relation: Some((Oid(16_384), "t_id_seq")),
    ..FixedContext::UTC
};

pub(crate) struct Fixture {
    pub(crate) catalog: CatalogSnapshot,
    search_path: Vec<String>,
    last_oid: u32,
}

fn unqualified(name: &Name) -> String {
    name.0
        .last()
        .and_then(|p| p.as_ident())
        .map_or_else(String::new, |i| i.value.clone())
}

impl Fixture {
    pub(crate) fn new(ddl: &str) -> Self {
        let mut catalog = CatalogSnapshot::default();
        for (oid, name) in [
            (PG_CATALOG, "pg_catalog"),
            (PUBLIC, "public"),
            (INFORMATION_SCHEMA, "information_schema"),
        ] {
            let schema = SchemaDesc {
                grants: pontoon_types::acl::Grants::default(),
                oid,
                name: name.to_owned(),
                owner: Oid(10),
                comment: None,
            };
            catalog.schemas.insert(oid, Arc::new(schema));
        }
        let mut out = Self {
            catalog,
            search_path: vec!["public".to_owned()],
            last_oid: 16_384,
        };
        for statement in pontoon_parse::split(ddl).expect("fixture parses") {
            out.define(&statement.statement).expect("fixture binds");
        }
        out
    }

    pub(crate) fn context(&self) -> BindContext<'_> {
        BindContext {
            catalog: &self.catalog,
            search_path: &self.search_path,
            params: &[],
            eval: &FIXED_CONTEXT,
            virtual_table: pontoon_pg_catalog::find,
        }
    }

    /// Binds the one statement of a text.
    pub(crate) fn bind(&self, sql: &str) -> Result<BoundStatement, SqlError> {
        let parsed = pontoon_parse::split(sql)?;
        let first = parsed.first().ok_or_else(|| SqlError::internal("empty"))?;
        let cx = self.context();
        let mut binder = Binder::new(&cx);
        let out = binder.statement(&first.statement)?;
        binder.parameter_types()?;
        Ok(out)
    }

    fn next_oid(&mut self) -> Oid {
        self.last_oid += 1;
        Oid(self.last_oid)
    }

    fn define(&mut self, s: &Statement) -> Result<(), SqlError> {
        match s {
            Statement::Ddl(SchemaChange::CreateTable(c)) => self.create_table(c),
            Statement::Ddl(SchemaChange::CreateView(v)) => self.create_view(v),
            other => panic!("the fixture cannot define {other:?}"),
        }
    }

    fn create_view(&mut self, v: &CreateView) -> Result<(), SqlError> {
        let cx = self.context();
        let bound = Binder::new(&cx).query(&v.query)?;
        let columns = bound
            .columns
            .iter()
            .enumerate()
            .map(|(i, c)| match v.columns.get(i) {
                Some(n) => (n.value.clone(), c.ty),
                None => (c.name.to_string(), c.ty),
            })
            .collect();
        self.add_relation(
            &v.name,
            RelationKind::View,
            columns,
            Some(v.query_text.clone()),
        )
    }

    fn add_relation(
        &mut self,
        name: &Name,
        kind: RelationKind,
        columns: Vec<(String, PgType)>,
        view: Option<String>,
    ) -> Result<(), SqlError> {
        let oid = self.next_oid();
        let (schema, schema_name) = (PUBLIC, "public".to_owned());
        let name = unqualified(name);
        let mut columns: Vec<ColumnDesc> = columns
            .into_iter()
            .enumerate()
            .map(|(i, (n, t))| plain_column(i16::try_from(i).unwrap_or(0) + 1, &n, t))
            .collect();
        let mut storage_key = Vec::new();
        if kind == RelationKind::Table {
            storage_key.push(columns.len());
            columns.push(plain_column(0, "row_id", PgType::new(Oid::INT8)));
        }
        self.catalog.names.insert((schema, name.clone()), oid);
        let desc = TableDesc {
            oid,
            name,
            schema,
            schema_name,
            kind,
            version: 1,
            columns,
            storage_key,
            storage: oid.0,
            indexes: Vec::new(),
            next_index: 2,
            checks: Vec::new(),
            owner: Oid(10),
            view,
            depends: Default::default(),
            options: Default::default(),
            comment: None,
            ..TableDesc::default()
        };
        self.catalog.tables.insert(oid, Arc::new(desc));
        Ok(())
    }

    fn create_table(&mut self, c: &CreateTable) -> Result<(), SqlError> {
        let mut columns = Vec::new();
        let mut keys: Vec<(IndexKind, Vec<String>, Option<String>)> = Vec::new();
        let mut defaults = Vec::new();
        let mut constraint = |k: &ConstraintKind, name: Option<String>| match k {
            ConstraintKind::PrimaryKey { columns, .. } => keys.push((
                IndexKind::Primary,
                columns.iter().map(|i| i.value.clone()).collect(),
                name,
            )),
            other => panic!("the fixture cannot define {other:?}"),
        };
        for e in &c.elements {
            match e {
                TableElement::Column(col) => {
                    let ty = resolve_type(&col.ty, &NoUserTypes)?;
                    let n = i16::try_from(columns.len()).unwrap_or(0) + 1;
                    let mut desc = plain_column(n, &col.name.value, ty);
                    if let Some(i) = &col.identity {
                        desc.identity = Some(if i.always {
                            Identity::Always
                        } else {
                            Identity::ByDefault
                        });
                        desc.sequence = Some(Oid(99_999));
                    }
                    if col.serial {
                        desc.default = Some("nextval('t_id_seq'::regclass)".into());
                    }
                    desc.not_null = col.not_null == Some(true);
                    columns.push(desc);
                    if col.default.is_some() || col.generated.is_some() {
                        defaults.push((columns.len() - 1, col.clone()));
                    }
                    for k in &col.constraints {
                        constraint(&k.kind, k.name.as_ref().map(|i| i.value.clone()));
                    }
                }
                other => panic!("the fixture cannot define {other:?}"),
            }
        }
        let numbered: Vec<Column> = columns
            .iter()
            .enumerate()
            .map(|(i, d)| Column {
                id: ColId(u32::try_from(i).unwrap_or(0)),
                name: Arc::from(d.name.as_str()),
                ty: d.ty,
                collation: Default::default(),
            })
            .collect();
        let table = unqualified(&c.name);
        for (i, def) in defaults {
            let cx = self.context();
            let Some(desc) = columns.get_mut(i) else {
                continue;
            };
            if let Some(e) = &def.default {
                let kind = StoredKind::Default(&desc.name, desc.ty);
                desc.default = Some(canonical(&cx, e, kind, &table, &numbered)?.1);
            }
            if let Some(e) = &def.generated {
                let kind = StoredKind::Generated(&desc.name, desc.ty);
                desc.generated = Some(canonical(&cx, e, kind, &table, &numbered)?.1);
            }
        }
        let pairs = columns.iter().map(|d| (d.name.clone(), d.ty)).collect();
        self.add_relation(&c.name, RelationKind::Table, pairs, None)?;
        let oid = self.catalog.relation_in(PUBLIC, &table).unwrap();
        let mut desc = (**self.catalog.tables.get(&oid).unwrap()).clone();
        for (slot, new) in desc.columns.iter_mut().zip(columns) {
            *slot = new;
        }
        for (n, (kind, names, name)) in keys.into_iter().enumerate() {
            let key = names
                .iter()
                .filter_map(|n| desc.columns.iter().position(|c| c.name == *n))
                .map(|column| IndexColumn {
                    column,
                    descending: false,
                    nulls_first: false,
                    expression: None,
                    class: None,
                    collation: None,
                    equating_locale: None,
                    signature_bytes: None,
                })
                .collect();
            desc.indexes.push(Arc::new(IndexDesc {
                oid: Oid(oid.0 + 1_000_000),
                id: u32::try_from(n).unwrap_or(0) + 1,
                name: name.unwrap_or_else(|| format!("{table}_pkey")),
                columns: key,
                kind,
                constraint: Some(Oid(1)),
                nulls_not_distinct: false,
                include: Vec::new(),
                comment: None,
                deferral: Default::default(),
                ..IndexDesc::default()
            }));
        }
        self.catalog.tables.insert(oid, Arc::new(desc));
        Ok(())
    }
}

fn plain_column(attnum: i16, name: &str, ty: PgType) -> ColumnDesc {
    ColumnDesc {
        attnum,
        name: name.to_owned(),
        ty,
        not_null: false,
        default: None,
        generated: None,
        identity: None,
        sequence: None,
        dropped: false,
        missing: None,
        domain: None,
        tuning: Default::default(),
        comment: None,
        collation: None,
    }
}
