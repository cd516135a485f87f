//! [`StatementUses`]: what a bound statement depends on and calls. The engine decides by it where the statement
//! runs and when it is bound again.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;

use pontoon_types::Oid;

use crate::expressions::extension::MemberUse;
use crate::routines::user_function::FunctionCalls;

/// Other crates can only read it. The cells are for lookups, which share the binder.
#[derive(Default)]
pub struct StatementUses {
    tables: RefCell<BTreeSet<Oid>>,
    types: BTreeSet<Oid>,
    members: RefCell<Vec<MemberUse>>,
    grouped_keys: BTreeSet<Oid>,
    has_long_call: Cell<bool>,
    function_calls: Cell<FunctionCalls>,
    has_triggers: bool,
    call_outputs: Vec<Option<usize>>,
}

impl StatementUses {
    /// The tables and views that are referenced, directly or indirectly.
    pub fn tables(&self) -> BTreeSet<Oid> {
        self.tables.borrow().clone()
    }

    /// The user-defined types of casts, and the extensions whose members are used.
    pub fn types_and_extensions(&self) -> BTreeSet<Oid> {
        let mut all = self.types.clone();
        all.extend(self.members().iter().map(|used| used.extension));
        all
    }

    /// Whether there is an unfolded call of a long-running function (`Function::is_long`) or a user-defined one.
    pub fn has_long_call(&self) -> bool {
        self.has_long_call.get()
    }

    /// The most that the called functions may do.
    pub fn function_calls(&self) -> FunctionCalls {
        self.function_calls.get()
    }

    /// Whether a write may fire a trigger.
    pub fn has_triggers(&self) -> bool {
        self.has_triggers
    }

    /// For each output of CALL, the parameter that is its argument, if one is.
    pub fn call_outputs(&self) -> &[Option<usize>] {
        &self.call_outputs
    }

    pub(crate) fn add_call_output(&mut self, parameter: Option<usize>) {
        self.call_outputs.push(parameter);
    }

    pub(crate) fn add_triggers(&mut self) {
        self.has_triggers = true;
        self.add_long_call();
    }

    /// The uses of the types, functions and operators of extensions.
    pub(crate) fn members(&self) -> Ref<'_, [MemberUse]> {
        Ref::map(self.members.borrow(), Vec::as_slice)
    }

    /// The primary key indexes that let a column stay out of GROUP BY. A view depends on them.
    pub(crate) fn grouped_keys(&self) -> &BTreeSet<Oid> {
        &self.grouped_keys
    }

    pub(crate) fn add_tables(&self, tables: impl IntoIterator<Item = Oid>) {
        self.tables.borrow_mut().extend(tables);
    }

    pub(crate) fn add_type(&mut self, ty: Oid) {
        self.types.insert(ty);
    }

    pub(crate) fn add_member(&self, member: MemberUse) {
        self.members.borrow_mut().push(member);
    }

    /// Drops the uses of members after the first `count`.
    pub(crate) fn truncate_members(&mut self, count: usize) {
        self.members.get_mut().truncate(count);
    }

    pub(crate) fn add_grouped_key(&mut self, index: Oid) {
        self.grouped_keys.insert(index);
    }

    pub(crate) fn add_long_call(&self) {
        self.has_long_call.set(true);
    }

    /// Records the call of a user-defined function, which may always run for long.
    pub(crate) fn add_user_call(&self, calls: FunctionCalls) {
        self.function_calls.update(|own| own.max(calls));
        self.add_long_call();
    }
}
