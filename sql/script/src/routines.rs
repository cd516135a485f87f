//! Prints what the catalog stores as a [`FunctionDesc`]: functions, procedures, aggregates, operators, casts, and
//! the configurations and dictionaries of text search.

use pontoon_base::error::SqlError;
use pontoon_base::keywords::quoted;
use pontoon_base::privileges::AclClass;
use pontoon_catalog::stored_sql::syntax::has_syntax;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_types::context::catalog::{CatalogFunction, FunctionPart};
use pontoon_types::defined::catalog_text::string_literal;
use pontoon_types::defined::composition::{
    AggregateDesc, CastDesc, Composition, Conversion, Fold, OperatorDesc,
};
use pontoon_types::defined::composition::{EventTriggerDesc, StatisticsDesc};
use pontoon_types::defined::text_search::{DictionaryDesc, Mapping};
use pontoon_types::registry::{CastContext, registry};
use pontoon_types::search::token_type::TokenType;
use pontoon_types::{FunctionDesc, Oid};

use super::order::{Entry, Placeholder, Section, object};
use super::printer::{Printer, lines, list};
use super::rights::GrantedObject;

fn dictionary_attributes(dictionary: &DictionaryDesc) -> String {
    let template = dictionary
        .option("language")
        .map_or("simple", |_| "snowball");
    let options = dictionary.options.iter();
    let options =
        options.map(|(name, text)| format!("{} = {}", quoted(name), string_literal(text)));
    lines(std::iter::once(format!("TEMPLATE = pg_catalog.{template}")).chain(options))
}

impl Printer<'_> {
    pub(super) fn routine(&mut self, own: &FunctionDesc) -> Result<(), SqlError> {
        let subject = self.routine_subject(own)?;
        let statements = match &own.composition {
            Some(Composition::EventTrigger(trigger)) => {
                self.event_trigger(&subject, own, trigger);
                return Ok(());
            }
            Some(Composition::Statistics(statistics)) => {
                return self.statistics(&subject, own, statistics);
            }
            None => vec![self.part(own, FunctionPart::Whole)?.trim_end().to_owned()],
            Some(Composition::Aggregate(aggregate)) => {
                let attributes = self.aggregate_attributes(own, aggregate);
                vec![format!("CREATE {subject} {attributes}")]
            }
            Some(Composition::Operator(operator)) => vec![self.operator(own, operator)],
            Some(Composition::Cast(cast)) => {
                vec![format!("CREATE {subject} {}", self.conversion(*cast))]
            }
            Some(Composition::SearchConfiguration(mapping)) => {
                self.configuration(&subject, mapping)
            }
            Some(Composition::SearchDictionary(dictionary)) => {
                vec![format!(
                    "CREATE {subject} {}",
                    dictionary_attributes(dictionary)
                )]
            }
        };
        let section = own.as_cast().map_or(Section::Routines, |_| Section::Casts);
        let mut entry = Entry::new(section, statements);
        entry.creates(own.oid).uses([own.schema]);
        entry.uses(own.required_types());
        entry.uses(own.defaults.iter().flat_map(|sql| self.used_by(sql)));
        if own.bound_body.is_some() {
            entry.uses(self.parts_used_by_body(own));
            entry.placeholder = Some(self.function_placeholder(own)?);
        }
        self.entries.push(entry);
        if own.as_cast().is_none() {
            self.owner(&subject, own.owner);
        }
        self.comment(&subject, own.comment.as_deref());
        if own.is_routine() {
            let subject = self.signature(own, FunctionPart::IdentityArguments)?;
            let granted = GrantedObject::new(&subject, AclClass::Function, own.owner);
            self.grants(&granted.in_schema(own.schema), &own.grants);
        }
        Ok(())
    }

    /// The statements that follow CREATE for an object of a late section.
    fn late_properties(&mut self, subject: &str, own: &FunctionDesc) -> Vec<String> {
        self.roles.insert(own.owner);
        let owner = format!("ALTER {subject} OWNER TO {}", self.role(own.owner));
        let comment = own
            .comment
            .iter()
            .map(|text| format!("COMMENT ON {subject} IS {}", string_literal(text)));
        std::iter::once(owner).chain(comment).collect()
    }

    fn event_trigger(&mut self, subject: &str, own: &FunctionDesc, trigger: &EventTriggerDesc) {
        let filter = match trigger.tags.is_empty() {
            true => String::new(),
            false => format!(
                " WHEN TAG IN ({})",
                list(trigger.tags.iter().map(|tag| string_literal(tag)))
            ),
        };
        let function = self.alias_text(trigger.function, Oid::REGPROCEDURE);
        let mut statements = vec![format!(
            "CREATE {subject} ON {}{filter} EXECUTE FUNCTION {function}",
            trigger.event
        )];
        let mode = [
            ('R', "ENABLE REPLICA"),
            ('A', "ENABLE ALWAYS"),
            ('D', "DISABLE"),
        ]
        .into_iter();
        statements.extend(
            mode.filter(|(letter, _)| *letter == trigger.mode)
                .map(|(_, words)| format!("ALTER {subject} {words}")),
        );
        statements.extend(self.late_properties(subject, own));
        let mut entry = Entry::new(Section::EventTriggers, statements);
        entry.creates(own.oid).uses([trigger.function]);
        self.entries.push(entry);
    }

    fn statistics(
        &mut self,
        subject: &str,
        own: &FunctionDesc,
        statistics: &StatisticsDesc,
    ) -> Result<(), SqlError> {
        if self.catalog.sampled_columns(statistics).is_none() {
            return Ok(());
        }
        let mut statements = vec![self.definition(CatalogFunction::StatisticsDefinition, own.oid)?];
        statements.extend(
            statistics
                .target
                .map(|target| format!("ALTER {subject} SET STATISTICS {target}")),
        );
        statements.extend(self.late_properties(subject, own));
        let mut entry = Entry::new(Section::Indexes, statements);
        entry.creates(own.oid).uses([own.schema, statistics.table]);
        self.entries.push(entry);
        Ok(())
    }

    /// The keys and triggers without which a bound body may not bind. The catalog records only their relations.
    fn parts_used_by_body(&self, own: &FunctionDesc) -> Vec<Oid> {
        let may_need_keys =
            has_syntax(&own.body, "group by") || has_syntax(&own.body, "on conflict");
        let relations = own.bound_body.iter().flat_map(|body| body.uses.keys());
        let mut parts = Vec::new();
        for relation in relations.filter_map(|oid| self.catalog.tables.get(oid)) {
            let keys = relation
                .indexes
                .iter()
                .filter(|index| may_need_keys && (index.is_unique() || index.is_exclusion()));
            // INSTEAD OF makes a view writable.
            let triggers = relation.triggers.iter().filter(|_| relation.view.is_some());
            parts.extend(keys.map(|key| key.oid).chain(triggers.map(|own| own.oid)));
            parts.extend(relation.rules.iter().map(|own| own.oid));
        }
        parts
    }

    fn part(&self, own: &FunctionDesc, part: FunctionPart) -> Result<String, SqlError> {
        self.definition(CatalogFunction::Function(part), own.oid)
    }

    fn bare_type(&self, ty: Oid) -> String {
        match ty {
            Oid::INVALID => "NONE".to_owned(),
            ty => self.alias_text(ty, Oid::REGTYPE),
        }
    }

    /// `FUNCTION` or `PROCEDURE`, the name and the parameters.
    fn signature(&self, own: &FunctionDesc, parameters: FunctionPart) -> Result<String, SqlError> {
        let (kind, name) = (own.kind_name(), self.name_in(own.schema, &own.name));
        let parameters = self.part(own, parameters)?;
        Ok(format!("{} {name}({parameters})", kind.to_uppercase()))
    }

    /// The kind and the name, as ALTER and COMMENT have them.
    fn routine_subject(&self, own: &FunctionDesc) -> Result<String, SqlError> {
        let name = self.name_in(own.schema, &own.name);
        Ok(match &own.composition {
            None => self.signature(own, FunctionPart::IdentityArguments)?,
            Some(Composition::Aggregate(_)) if own.parameter_types.is_empty() => {
                format!("AGGREGATE {name}(*)")
            }
            Some(Composition::Aggregate(_)) => {
                let parameters = self.part(own, FunctionPart::IdentityArguments)?;
                format!("AGGREGATE {name}({parameters})")
            }
            Some(Composition::Operator(_)) => {
                let operands = list(own.operands().map(|ty| self.bare_type(ty)));
                let schema = quoted(self.schema_name(own.schema));
                format!("OPERATOR {schema}.{} ({operands})", own.name)
            }
            Some(Composition::Cast(_)) => {
                let source = list(own.parameter_types.iter().map(|ty| self.bare_type(*ty)));
                format!("CAST ({source} AS {})", self.bare_type(own.result))
            }
            Some(Composition::EventTrigger(_)) => format!("EVENT TRIGGER {}", quoted(&own.name)),
            Some(Composition::Statistics(_)) => format!("STATISTICS {name}"),
            Some(Composition::SearchConfiguration(_) | Composition::SearchDictionary(_)) => {
                format!("{} {name}", own.kind_name().to_uppercase())
            }
        })
    }

    /// The function with a quoted body, which depends on nothing.
    fn function_placeholder(&self, own: &FunctionDesc) -> Result<Placeholder, SqlError> {
        let mut statement = format!("CREATE {}", self.signature(own, FunctionPart::Arguments)?);
        if !own.is_procedure {
            statement.extend([" RETURNS ", &self.part(own, FunctionPart::Result)?]);
            // A generated column or a partition key may call it.
            statement.extend((own.volatility == 'i').then_some(" IMMUTABLE"));
        }
        let of_defaults = own.defaults.iter().flat_map(|sql| self.used_by(sql));
        let used = own.types().filter_map(Oid::defining_object);
        Ok(Placeholder {
            statement: statement + " LANGUAGE sql AS ''",
            needs: used.chain(of_defaults).map(object).collect(),
            replacement: self.part(own, FunctionPart::Whole)?.trim_end().to_owned(),
        })
    }

    /// The attributes of one mode of an aggregate. `prefix` is `M` for the moving one.
    fn fold_attributes(&self, fold: &Fold, prefix: &str) -> Vec<String> {
        let function = |oid| self.alias_text(oid, Oid::REGPROC);
        let modifies = match fold.finish_modifies {
            's' => Some("SHAREABLE"),
            'w' => Some("READ_WRITE"),
            _ => None,
        };
        let all = [
            Some(format!("SFUNC = {}", function(fold.step))),
            Some(format!("STYPE = {}", self.bare_type(fold.state))),
            (fold.state_bytes != 0).then(|| format!("SSPACE = {}", fold.state_bytes)),
            (fold.initial.as_ref()).map(|text| format!("INITCOND = {}", string_literal(text))),
            (fold.finish).map(|oid| format!("FINALFUNC = {}", function(oid))),
            (fold.finish_takes_inputs).then(|| "FINALFUNC_EXTRA".to_owned()),
            modifies.map(|word| format!("FINALFUNC_MODIFY = {word}")),
        ];
        Vec::from_iter(all.iter().flatten().map(|own| format!("{prefix}{own}")))
    }

    fn aggregate_attributes(&self, own: &FunctionDesc, aggregate: &AggregateDesc) -> String {
        let function = |oid| self.alias_text(oid, Oid::REGPROC);
        let mut all = self.fold_attributes(&aggregate.fold, "");
        if let Some(combine) = aggregate.combine {
            all.push(format!("COMBINEFUNC = {}", function(combine)));
        }
        if let Some((fold, inverse)) = &aggregate.moving {
            all.extend(self.fold_attributes(fold, "M"));
            all.push(format!("MINVFUNC = {}", function(*inverse)));
        }
        if let Some(operator) = aggregate.sort_operator {
            let name = self.alias_text(operator, Oid::REGOPER);
            all.push(format!("SORTOP = OPERATOR({name})"));
        }
        all.extend((own.parallel == 's').then(|| "PARALLEL = safe".to_owned()));
        all.extend((own.parallel == 'r').then(|| "PARALLEL = restricted".to_owned()));
        lines(all)
    }

    fn operator(&self, own: &FunctionDesc, operator: &OperatorDesc) -> String {
        let (schema, [left, right]) = (quoted(self.schema_name(own.schema)), own.operands());
        // The descriptor has only the symbol of a commutator or a negator.
        let partner = |attribute: &str, symbol: &str, operands: [Oid; 2]| {
            let mut built_in = registry().operators_named(symbol).iter();
            match built_in.any(|other| [other.left, other.right] == operands) {
                true => format!("{attribute} = OPERATOR(pg_catalog.{symbol})"),
                false => format!("{attribute} = OPERATOR({schema}.{symbol})"),
            }
        };
        let function = self.alias_text(operator.function, Oid::REGPROC);
        let all = [
            Some(format!("FUNCTION = {function}")),
            (left != Oid::INVALID).then(|| format!("LEFTARG = {}", self.bare_type(left))),
            Some(format!("RIGHTARG = {}", self.bare_type(right))),
            (operator.commutator.as_ref()).map(|name| partner("COMMUTATOR", name, [right, left])),
            (operator.negator.as_ref()).map(|name| partner("NEGATOR", name, [left, right])),
            operator.merges.then(|| "MERGES".to_owned()),
            operator.hashes.then(|| "HASHES".to_owned()),
        ];
        let attributes = lines(all.into_iter().flatten());
        format!("CREATE OPERATOR {schema}.{} {attributes}", own.name)
    }

    fn conversion(&self, cast: CastDesc) -> String {
        let method = match cast.conversion {
            Conversion::Function(oid) => {
                format!("WITH FUNCTION {}", self.alias_text(oid, Oid::REGPROCEDURE))
            }
            Conversion::InOut => "WITH INOUT".to_owned(),
            Conversion::Binary => "WITHOUT FUNCTION".to_owned(),
        };
        match cast.context {
            CastContext::Implicit => method + " AS IMPLICIT",
            CastContext::Assignment => method + " AS ASSIGNMENT",
            CastContext::Explicit => method,
        }
    }

    fn configuration(&self, subject: &str, mapping: &Mapping) -> Vec<String> {
        let mut all = vec![format!(
            "CREATE {subject} (PARSER = pg_catalog.\"default\")"
        )];
        for (token, name, _) in TokenType::all() {
            let own = mapping.iter().filter(|(own, _)| *own == token);
            let dictionaries = list(own.map(|(_, oid)| self.alias_text(*oid, Oid::REGDICTIONARY)));
            if !dictionaries.is_empty() {
                let name = quoted(name);
                all.push(format!(
                    "ALTER {subject} ADD MAPPING FOR {name} WITH {dictionaries}"
                ));
            }
        }
        all
    }
}
