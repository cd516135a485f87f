//! Parses CREATE TABLE, ALTER TABLE and SELECT INTO.

use pontoon_base::error::{SqlError, SqlState};
use sqlparser::ast::{DataType, Ident, ObjectNamePart};
use sqlparser::tokenizer::Token;

use super::constraint::{self, table_constraint};
use super::inheritance::{self, BoundClause};
use super::object::{sequence_options, with_data};
use super::storage::{as_temporary, on_commit, parenthesized, storage_options};
use super::tuning::{self, Tune};
use crate::cursor::{Parse, Parser};
use crate::expressions::expr::{b_expr, expr};
use crate::expressions::type_name::type_name;
use crate::queries::query::query_tree;
use crate::queries::with::query_with_writes;
use crate::statement::{
    AlterAction, AlterSplitPoints, AlterTable, ColumnDef, CreateTable, CreateTableAs, IdentityDef,
    LikeClause, Name, ObjectKind, SchemaChange, SequenceOptions, SplitPoints, Statement,
    TableElement,
};
use crate::syntax::clauses::Tree;

/// Fails at the next token, reporting `what` as an unsupported feature.
pub(crate) fn refuse<T>(p: &Parser<'_>, what: &str) -> Parse<T> {
    Err(SqlError::unsupported(what).at(p.position()).into())
}

/// Parses the rest of CREATE TABLE.
pub(crate) fn create_table(p: &mut Parser<'_>, is_unlogged: bool) -> Parse<Statement> {
    let if_not_exists = p.eat(&["if", "not", "exists"]);
    let name = p.qualified()?;

    // `(a, b) AS SELECT` names columns only.
    let names_only = matches!(p.peek().token, Token::LParen)
        && matches!(p.ahead(2), Token::Comma | Token::RParen)
        && matches!(p.ahead(1), Token::Word(_));
    if names_only || matches!(p.word(), Some("as" | "with" | "using" | "on")) {
        let columns = if names_only {
            p.column_list()?
        } else {
            Vec::new()
        };
        let (options, on_commit) = (storage_options(p)?, on_commit(p)?);
        p.expect_words(&["as"])?;
        let query = match p.eat(&["execute"]) {
            true => crate::utility::execute(p)?,
            false => query_with_writes(p)?,
        };
        let with_data = with_data(p);
        return Ok(Statement::Ddl(SchemaChange::CreateTableAs(Box::new(
            CreateTableAs {
                is_unlogged,
                name,
                if_not_exists,
                columns,
                query,
                with_data,
                select_into: false,
                on_commit,
                view_text: None,
                options,
            },
        ))));
    }
    let of_type = p.eat(&["of"]).then(|| p.qualified()).transpose()?;
    let (elements, parents, bound) = match of_type {
        Some(_) => (untyped_elements(p)?, Vec::new(), None),
        None => structure(p)?,
    };
    let create = CreateTable {
        is_unlogged,
        name,
        if_not_exists,
        elements,
        parents,
        bound,
        of_type,
        partition_by: inheritance::partition_by(p)?,
        options: storage_options(p)?,
        on_commit: on_commit(p)?,
    };
    Ok(Statement::Ddl(SchemaChange::CreateTable(Box::new(create))))
}

/// Parses the elements of a table and its INHERITS, or PARTITION OF with its bound.
fn structure(p: &mut Parser<'_>) -> Parse<(Vec<TableElement>, Vec<Name>, Option<BoundClause>)> {
    if p.eat(&["partition", "of"]) {
        let parent = p.qualified()?;
        let elements = untyped_elements(p)?;
        return Ok((elements, vec![parent], Some(inheritance::bound(p)?)));
    }
    let elements = p.parens(|p| match p.peek().token {
        Token::RParen => Ok(Vec::new()),
        _ => p.commas(element),
    })?;
    Ok((elements, inheritance::inherits(p)?, None))
}

/// The optional list after PARTITION OF or OF.
fn untyped_elements(p: &mut Parser<'_>) -> Parse<Vec<TableElement>> {
    match p.peek().token {
        Token::LParen => p.parens(|p| p.commas(untyped_element)),
        _ => Ok(Vec::new()),
    }
}

/// A constraint, or a column without a type.
fn untyped_element(p: &mut Parser<'_>) -> Parse<TableElement> {
    if let Some((column, name)) = p.attempt(not_null_constraint) {
        refuse_not_null_attributes(p)?;
        return Ok(TableElement::NotNull(column, name));
    }
    if starts_constraint(p) {
        return Ok(TableElement::Constraint(table_constraint(p)?));
    }
    let name = p.column_id()?;
    p.eat(&["with", "options"]);
    let column = column_clauses(p, name, DataType::Unspecified, false)?;
    Ok(TableElement::Column(Box::new(column)))
}

/// The column and the name of a table constraint NOT NULL.
fn not_null_constraint(p: &mut Parser<'_>) -> Parse<(Ident, Option<Ident>)> {
    let name = p.eat(&["constraint"]).then(|| p.column_id()).transpose()?;
    p.expect_words(&["not", "null"])?;
    Ok((p.column_id()?, name))
}

fn refuse_not_null_attributes(p: &Parser<'_>) -> Parse<()> {
    match p.at(&["not", "valid"]) || p.at(&["no", "inherit"]) {
        true => refuse(p, "NOT NULL with NOT VALID or NO INHERIT"),
        false => Ok(()),
    }
}

fn element(p: &mut Parser<'_>) -> Parse<TableElement> {
    if let Some((column, name)) = p.attempt(not_null_constraint) {
        refuse_not_null_attributes(p)?;
        return Ok(TableElement::NotNull(column, name));
    }
    match p.word() {
        Some("like") => {
            p.advance();
            Ok(TableElement::Like(like(p)?))
        }
        _ if starts_constraint(p) && !matches!(p.ahead(1), Token::Comma | Token::RParen) => {
            Ok(TableElement::Constraint(table_constraint(p)?))
        }
        _ => Ok(TableElement::Column(Box::new(column(p)?))),
    }
}

/// Whether a table constraint is next. `exclude` is not reserved, and can also name a column.
fn starts_constraint(p: &Parser<'_>) -> bool {
    match p.word() {
        Some("constraint" | "primary" | "unique" | "check" | "foreign") => true,
        Some("exclude") => matches!(p.ahead(1), Token::LParen) || p.word_at(1) == Some("using"),
        _ => false,
    }
}

fn like(p: &mut Parser<'_>) -> Parse<LikeClause> {
    let mut out = LikeClause {
        source: p.qualified()?,
        defaults: false,
        constraints: false,
        indexes: false,
        identity: false,
        generated: false,
        comments: false,
        storage: false,
        compression: false,
        statistics: false,
    };
    loop {
        let on = if p.eat(&["including"]) {
            true
        } else if p.eat(&["excluding"]) {
            false
        } else {
            return Ok(out);
        };
        let what = p.label()?.value;
        let all = what == "all";
        match what.as_str() {
            "all" | "defaults" | "constraints" | "indexes" | "identity" | "generated"
            | "comments" | "statistics" | "storage" | "compression" => {}
            _ => {
                p.back();
                return p.unexpected();
            }
        }
        for (name, flag) in [
            ("defaults", &mut out.defaults),
            ("constraints", &mut out.constraints),
            ("indexes", &mut out.indexes),
            ("identity", &mut out.identity),
            ("generated", &mut out.generated),
            ("comments", &mut out.comments),
            ("storage", &mut out.storage),
            ("compression", &mut out.compression),
            ("statistics", &mut out.statistics),
        ] {
            if all || what == name {
                *flag = on;
            }
        }
    }
}

/// A serial type's integer type.
fn serial(ty: &DataType) -> Option<&'static str> {
    let DataType::Custom(name, modifiers) = ty else {
        return None;
    };
    let [ObjectNamePart::Identifier(name)] = name.0.as_slice() else {
        return None;
    };
    if !modifiers.is_empty() || name.quote_style.is_some() {
        return None;
    }
    match name.value.as_str() {
        "serial" | "serial4" => Some("int4"),
        "bigserial" | "serial8" => Some("int8"),
        "smallserial" | "serial2" => Some("int2"),
        _ => None,
    }
}

fn column(p: &mut Parser<'_>) -> Parse<ColumnDef> {
    let name = p.column_id()?;
    column_after_name(p, name)
}

pub(crate) fn column_after_name(p: &mut Parser<'_>, name: Ident) -> Parse<ColumnDef> {
    let mut ty = type_name(p)?;
    let serial = serial(&ty);
    if let Some(integer) = serial {
        ty = DataType::Custom(
            sqlparser::ast::ObjectName(vec![ObjectNamePart::Identifier(Ident {
                value: integer.to_owned(),
                quote_style: None,
                span: name.span,
            })]),
            Vec::new(),
        );
    }
    column_clauses(p, name, ty, serial.is_some())
}

/// Parses what follows the type of a column.
fn column_clauses(p: &mut Parser<'_>, name: Ident, ty: DataType, serial: bool) -> Parse<ColumnDef> {
    let mut out = ColumnDef {
        serial,
        ..ColumnDef::plain(name, ty)
    };
    loop {
        if !column_constraint(p, &mut out)? {
            return Ok(out);
        }
    }
}

/// Parses one constraint, DEFAULT, GENERATED or COLLATE clause into `out`; false if none is next.
fn column_constraint(p: &mut Parser<'_>, out: &mut ColumnDef) -> Parse<bool> {
    let position = p.position();
    let conflict = |what: &str, name: &Ident| {
        SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("{what} specified for column \"{}\"", name.value),
        )
        .at(position)
        .into()
    };
    let name = if p.eat(&["constraint"]) {
        Some(p.column_id()?)
    } else {
        None
    };
    if p.eat(&["not", "null"]) {
        if out.not_null == Some(false) {
            return Err(conflict(
                "conflicting NULL/NOT NULL declarations",
                &out.name,
            ));
        }
        refuse_not_null_attributes(p)?;
        out.not_null = Some(true);
        out.not_null_name = out.not_null_name.take().or(name);
    } else if p.eat(&["null"]) {
        if out.not_null == Some(true) {
            return Err(conflict(
                "conflicting NULL/NOT NULL declarations",
                &out.name,
            ));
        }
        out.not_null = Some(false);
    } else if p.eat(&["default"]) {
        if out.default.is_some() {
            return Err(conflict("multiple default values", &out.name));
        }
        out.default = Some(b_expr(p)?);
    } else if p.eat(&["generated"]) {
        generated(p, out)?;
    } else if let Some(constraint) = constraint::of_column(p, &out.name, name.clone())? {
        out.constraints.push(constraint);
    } else if p.eat(&["collate"]) {
        out.collation = Some(p.qualified()?);
    } else if p.at(&["storage"]) {
        return refuse(p, "STORAGE in the definition of a column");
    } else if name.is_some() {
        return p.unexpected();
    } else {
        return constraint::stray_attribute(p);
    }
    Ok(true)
}

fn generated(p: &mut Parser<'_>, out: &mut ColumnDef) -> Parse<()> {
    let always = p.eat(&["always"]);
    if !always {
        p.expect_words(&["by", "default"])?;
    }
    p.expect_words(&["as"])?;
    if p.eat(&["identity"]) {
        let options = match p.peek().token {
            Token::LParen => p.parens(sequence_options)?,
            _ => SequenceOptions::default(),
        };
        out.identity = Some(IdentityDef { always, options });
        return Ok(());
    }
    let e = p.parens(expr)?;
    if !always {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "for a generated column, GENERATED ALWAYS must be specified",
        )
        .into());
    }
    out.is_virtual = p.eat(&["virtual"]) || !p.eat(&["stored"]);
    out.generated = Some(e);
    Ok(())
}

/// Parses the rest of ALTER TABLE | VIEW | MATERIALIZED VIEW | INDEX.
pub(crate) fn alter_table(p: &mut Parser<'_>, kind: ObjectKind) -> Parse<Statement> {
    let if_exists = p.eat(&["if", "exists"]);
    let (name, only) = inheritance::table_name(p)?;
    if matches!(kind, ObjectKind::Table | ObjectKind::Index) {
        let points = if p.eat(&["split", "at"]) {
            Some(SplitPoints::Split(query_tree(p)?))
        } else if p.eat(&["unsplit", "all"]) {
            Some(SplitPoints::UnsplitAll)
        } else if p.eat(&["unsplit", "at"]) {
            Some(SplitPoints::Unsplit(query_tree(p)?))
        } else {
            None
        };
        if let Some(points) = points {
            return Ok(Statement::AlterSplitPoints(Box::new(AlterSplitPoints {
                kind,
                name,
                if_exists,
                points,
            })));
        }
    }
    let actions = p.commas(
        |p| match inheritance::relink(p, kind == ObjectKind::Index)? {
            Some(relink) => Ok(AlterAction::Relink(relink)),
            None => action(p),
        },
    )?;
    Ok(Statement::Ddl(SchemaChange::AlterTable(Box::new(
        AlterTable {
            kind,
            name,
            only,
            if_exists,
            actions,
        },
    ))))
}

/// Parses an optional CASCADE or RESTRICT; true for CASCADE.
pub(crate) fn cascade(p: &mut Parser<'_>) -> bool {
    let cascade = p.eat(&["cascade"]);
    if !cascade {
        p.eat(&["restrict"]);
    }
    cascade
}

fn action(p: &mut Parser<'_>) -> Parse<AlterAction> {
    if let Some(action) = tuning::of_table(p)? {
        return Ok(AlterAction::Tune(action));
    }
    match p.word() {
        Some("add") => add_action(p),
        Some("drop") => {
            p.advance();
            let constraint = p.eat(&["constraint"]);
            if !constraint {
                p.eat(&["column"]);
            }
            let if_exists = p.eat(&["if", "exists"]);
            let name = p.column_id()?;
            let cascade = cascade(p);
            Ok(if constraint {
                AlterAction::DropConstraint {
                    name,
                    if_exists,
                    cascade,
                }
            } else {
                AlterAction::DropColumn {
                    name,
                    if_exists,
                    cascade,
                }
            })
        }
        Some("rename") => {
            p.advance();
            if p.eat(&["to"]) {
                return Ok(AlterAction::Rename(p.column_id()?));
            }
            if p.eat(&["constraint"]) {
                let old = p.column_id()?;
                p.expect_words(&["to"])?;
                return Ok(AlterAction::RenameConstraint(old, p.column_id()?));
            }
            p.eat(&["column"]);
            let old = p.column_id()?;
            p.expect_words(&["to"])?;
            Ok(AlterAction::RenameColumn(old, p.column_id()?))
        }
        Some("alter") => {
            p.advance();
            if p.eat(&["constraint"]) {
                let name = p.column_id()?;
                return Ok(AlterAction::AlterConstraint(name, constraint::change(p)?));
            }
            p.eat(&["column"]);
            if matches!(p.peek().token, Token::Number(..)) {
                return tuning::of_key(p).map(AlterAction::Tune);
            }
            let name = p.column_id()?;
            alter_column(p, name)
        }
        Some("owner") => {
            p.expect_words(&["owner", "to"])?;
            Ok(AlterAction::Owner(super::role::role_name(p)?))
        }
        Some("validate") => {
            p.expect_words(&["validate", "constraint"])?;
            Ok(AlterAction::ValidateConstraint(p.column_id()?))
        }
        Some("set") => {
            p.advance();
            if p.eat(&["schema"]) {
                return Ok(AlterAction::SetSchema(p.column_id()?));
            }
            if matches!(p.peek().token, Token::LParen) {
                return Ok(AlterAction::SetOptions(parenthesized(p)?));
            }
            if p.eat(&["without", "oids"]) {
                return Ok(AlterAction::Ignored);
            }
            refuse(p, "this form of ALTER TABLE")
        }
        Some("reset") => {
            p.advance();
            Ok(AlterAction::ResetOptions(parenthesized(p)?))
        }

        Some("no" | "enable" | "disable" | "force") => {
            if let Some(action) = super::trigger::enable_action(p)? {
                return Ok(action);
            }
            match super::policy::row_security_action(p) {
                Some(action) => Ok(AlterAction::RowSecurity(action)),
                None => p.unexpected(),
            }
        }
        _ => p.unexpected(),
    }
}

fn alter_column(p: &mut Parser<'_>, name: Ident) -> Parse<AlterAction> {
    if p.eat(&["set", "default"]) {
        return Ok(AlterAction::SetDefault(name, expr(p)?));
    }
    if p.eat(&["drop", "default"]) {
        return Ok(AlterAction::DropDefault(name));
    }
    if p.eat(&["set", "not", "null"]) {
        return Ok(AlterAction::SetNotNull(name, None));
    }
    if p.eat(&["drop", "not", "null"]) {
        return Ok(AlterAction::DropNotNull(name));
    }
    if p.eat(&["drop", "identity"]) {
        return Ok(AlterAction::DropIdentity(name, p.eat(&["if", "exists"])));
    }
    if p.at(&["set", "expression"]) {
        return refuse(p, "SET EXPRESSION");
    }
    if p.eat(&["drop", "expression"]) {
        return Ok(AlterAction::DropExpression(name, p.eat(&["if", "exists"])));
    }
    if p.eat(&["set", "data", "type"]) || p.eat(&["type"]) {
        let ty = type_name(p)?;
        let collation = p.eat(&["collate"]).then(|| p.qualified()).transpose()?;
        let using = if p.eat(&["using"]) {
            Some(expr(p)?)
        } else {
            None
        };
        return Ok(AlterAction::SetType {
            name,
            ty,
            collation,
            using,
        });
    }
    if p.eat(&["add", "generated"]) {
        let always = p.eat(&["always"]);
        if !always {
            p.expect_words(&["by", "default"])?;
        }
        p.expect_words(&["as", "identity"])?;
        let options = match p.peek().token {
            Token::LParen => p.parens(sequence_options)?,
            _ => SequenceOptions::default(),
        };
        return Ok(AlterAction::AddIdentity(
            name,
            IdentityDef { always, options },
        ));
    }
    if let Some(action) = tuning::of_column(p)? {
        return Ok(AlterAction::Tune(Tune::Column(name, action)));
    }
    let mut always = None;
    let mut options = SequenceOptions::default();
    let mut any = false;
    loop {
        if p.eat(&["set", "generated"]) {
            let a = p.eat(&["always"]);
            if !a {
                p.expect_words(&["by", "default"])?;
            }
            always = Some(a);
        } else if p.at(&["restart"]) {
            super::object::sequence_option(p, &mut options)?;
        } else if p.at(&["set"]) {
            p.advance();
            if !super::object::sequence_option(p, &mut options)? {
                return p.unexpected();
            }
        } else if any {
            return Ok(AlterAction::SetIdentity {
                name,
                always,
                options,
            });
        } else {
            return p.unexpected();
        }
        any = true;
    }
}

/// Turns `SELECT ... INTO` into CREATE TABLE AS; a query without INTO stays a query.
pub(crate) fn select_into(mut q: Tree<sqlparser::ast::Query>) -> Parse<Statement> {
    fn take_leftmost_into(
        body: &mut sqlparser::ast::SetExpr,
    ) -> Option<sqlparser::ast::SelectInto> {
        use sqlparser::ast::SetExpr;
        match body {
            SetExpr::Select(s) => s.into.take(),
            SetExpr::SetOperation { left, .. } => take_leftmost_into(left),
            SetExpr::Query(q) => take_leftmost_into(&mut q.body),
            _ => None,
        }
    }
    let Some(into) = take_leftmost_into(&mut q.body) else {
        return Ok(Statement::Query(q));
    };
    let [sqlparser::ast::Expr::CompoundIdentifier(name)] = into.targets.as_slice() else {
        return Err(SqlError::internal("INTO has no table name").into());
    };
    let create = Statement::Ddl(SchemaChange::CreateTableAs(Box::new(CreateTableAs {
        name: name.clone().into(),
        is_unlogged: into.unlogged,
        if_not_exists: false,
        columns: Vec::new(),
        query: Statement::Query(q),
        with_data: true,
        select_into: true,
        on_commit: None,
        view_text: None,
        options: Vec::new(),
    })));
    if into.temporary {
        as_temporary(create)
    } else {
        Ok(create)
    }
}

/// ADD of a column or a constraint.
fn add_action(p: &mut Parser<'_>) -> Parse<AlterAction> {
    p.advance();
    if let Some((column, name)) = p.attempt(not_null_constraint) {
        refuse_not_null_attributes(p)?;
        return Ok(AlterAction::SetNotNull(column, name));
    }
    if starts_constraint(p) {
        return Ok(AlterAction::AddConstraint(table_constraint(p)?));
    }
    p.eat(&["column"]);
    let if_not_exists = p.eat(&["if", "not", "exists"]);
    Ok(AlterAction::AddColumn {
        if_not_exists,
        column: Box::new(column(p)?),
    })
}
