//! CREATE and ALTER EVENT TRIGGER. Only a superuser owns one, since it runs with the rights of every role.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::PG_CATALOG;
use pontoon_catalog::names;
use pontoon_kv::Feature;
use pontoon_parse::ddl::event_trigger::CreateEventTrigger;
use pontoon_parse::ddl::function::{FunctionSignature, RoutineKeyword};
use pontoon_parse::ddl::trigger::TriggerMode;
use pontoon_types::defined::composition::{Composition, EventTriggerDesc};
use pontoon_types::{FunctionDesc, Oid};

use crate::execute::Ddl;

impl Ddl {
    fn find_event_trigger(&self, name: &str) -> Option<&Arc<FunctionDesc>> {
        let mut all = self.catalog().non_routines.values();
        all.find(|own| own.name == name && own.as_event_trigger().is_some())
    }

    pub(super) fn event_trigger(
        &self,
        signature: &FunctionSignature,
    ) -> Result<Arc<FunctionDesc>, SqlError> {
        let name = names::parts(&signature.name).concat();
        self.find_event_trigger(&name).cloned().ok_or_else(|| {
            SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("event trigger \"{name}\" does not exist"),
            )
        })
    }

    /// Writes a new or renamed one.
    pub(super) fn put_event_trigger(&mut self, trigger: FunctionDesc) -> Result<(), SqlError> {
        if self.find_event_trigger(&trigger.name).is_some() {
            let message = format!("event trigger \"{}\" already exists", trigger.name);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        self.check_parts_outlive(&trigger)?;
        self.change.put(trigger).map(drop)
    }

    pub(crate) fn check_event_trigger_owner(
        &self,
        trigger: &FunctionDesc,
        owner: Oid,
    ) -> Result<(), SqlError> {
        if self.catalog().rights(owner).is_superuser() {
            return Ok(());
        }
        let message = format!(
            "permission denied to change owner of event trigger \"{}\"",
            trigger.name
        );
        Err(denied(message).with_hint("The owner of an event trigger must be a superuser."))
    }

    pub(super) async fn create_event_trigger(
        &mut self,
        create: &CreateEventTrigger,
    ) -> Result<(), SqlError> {
        let (name, event) = (
            names::parts(&create.signature.name).concat(),
            create.event.clone(),
        );
        if !self.rights().is_superuser() {
            return Err(denied(format!(
                "permission denied to create event trigger \"{name}\""
            ))
            .with_hint("Must be superuser to create an event trigger."));
        }
        match &*event {
            "ddl_command_start" | "ddl_command_end" | "sql_drop" => {}
            "login" => return Err(SqlError::unsupported("an event trigger on login")),
            "table_rewrite" => {
                return Err(SqlError::unsupported("an event trigger on table_rewrite"));
            }
            _ => {
                let message = format!("unrecognized event name \"{event}\"");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        }
        self.require_feature(Feature::EventTriggers)?;
        let function = self.function(&FunctionSignature {
            keyword: RoutineKeyword::Function,
            name: create.function.clone(),
            parameters: Some(Vec::new()),
        })?;
        if function.result != Oid::EVENT_TRIGGER {
            let shown = names::parts(&create.function).join(".");
            let message = format!("function {shown} must return type event_trigger");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let definition = EventTriggerDesc {
            event,
            tags: create.tags.clone(),
            function: function.oid,
            mode: TriggerMode::Origin.letter(),
        };
        let trigger = FunctionDesc {
            oid: self.new_oid().await?,
            name,
            schema: PG_CATALOG,
            owner: self.user(),
            // No function has this parameter, so event triggers have their own names.
            parameter_types: vec![Oid::VOID],
            parameter_names: vec![String::new()],
            result: Oid::VOID,
            composition: Some(Composition::EventTrigger(definition)),
            ..FunctionDesc::default()
        };
        self.put_event_trigger(trigger)
    }

    pub(super) fn set_mode(
        &mut self,
        signature: &FunctionSignature,
        mode: TriggerMode,
    ) -> Result<(), SqlError> {
        let mut trigger = self.owned_function(signature)?;
        if let Some(Composition::EventTrigger(own)) = &mut trigger.composition {
            own.mode = mode.letter();
        }
        self.change.put(trigger).map(drop)
    }
}
