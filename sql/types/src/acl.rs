//! Access control lists: which role has granted which [`Privileges`] on an object to which other role.
//!
//! The rules are PostgreSQL's. This module knows roles only by OID, and asks its caller about membership.

use std::collections::BTreeMap;
use std::ops::BitOr;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::{AclClass, Privileges};
use serde::{Deserialize, Serialize};

use crate::oid::Oid;

/// The grantee that stands for every role.
pub const PUBLIC_ROLE: Oid = Oid::INVALID;
/// The bootstrap role.
pub const POSTGRES_ROLE: Oid = Oid(10);

/// The owner of an object that was stored before its kind had owners.
pub fn bootstrap_owner() -> Oid {
    POSTGRES_ROLE
}

/// Privileges, and those that their holder may grant to others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldPrivileges {
    pub usable: Privileges,
    pub grantable: Privileges,
}

impl HeldPrivileges {
    pub fn new(usable: Privileges, is_grantable: bool) -> Self {
        let grantable = if is_grantable {
            usable
        } else {
            Privileges::NONE
        };
        Self { usable, grantable }
    }
}

impl BitOr for HeldPrivileges {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self {
            usable: self.usable | other.usable,
            grantable: self.grantable | other.grantable,
        }
    }
}

/// What one role has granted to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclItem {
    pub grantee: Oid,
    pub grantor: Oid,
    pub held: HeldPrivileges,
}

impl AclItem {
    /// Its text, `grantee=letters/grantor`. A `*` follows the letter of a grantable privilege.
    pub fn text(&self, name_of: impl Fn(Oid) -> String) -> String {
        let mut text = match self.grantee {
            PUBLIC_ROLE => "=".to_owned(),
            grantee => quoted_role(&name_of(grantee)) + "=",
        };
        for (one, letter, _) in self.held.usable.each() {
            text.push(letter);
            text.extend(self.held.grantable.has_any(one).then_some('*'));
        }
        text + "/" + &quoted_role(&name_of(self.grantor))
    }
}

/// The name of a role in the text of an item.
pub fn quoted_role(name: &str) -> String {
    match name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        true => name.to_owned(),
        false => format!("\"{}\"", name.replace('"', "\"\"")),
    }
}

/// An access control list. Invariant: it has at most one item for a grantee and grantor, and no empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl(Vec<AclItem>);

impl Acl {
    /// Replaces each role with its counterpart in another cluster.
    pub fn map_roles(&mut self, counterpart: &dyn Fn(Oid) -> Oid) {
        for item in &mut self.0 {
            (item.grantee, item.grantor) = (counterpart(item.grantee), counterpart(item.grantor));
        }
    }

    /// The list of an object on which nothing was granted or revoked.
    pub fn initial(class: AclClass, owner: Oid) -> Self {
        let [public, own] = class.initial_privileges();
        Self::granted_by(owner, [(PUBLIC_ROLE, public), (owner, own)])
    }

    /// A list of privileges without grant options.
    pub fn granted_by(grantor: Oid, grants: [(Oid, Privileges); 2]) -> Self {
        let mut acl = Self::default();
        for (grantee, privileges) in grants {
            let held = HeldPrivileges::new(privileges, false);
            acl.grant(AclItem {
                grantee,
                grantor,
                held,
            });
        }
        acl
    }

    pub fn items(&self) -> &[AclItem] {
        &self.0
    }

    /// What is granted to the roles that satisfy `is_counted`.
    pub fn held(&self, is_counted: impl Fn(Oid) -> bool) -> HeldPrivileges {
        let items = self.0.iter().filter(|item| is_counted(item.grantee));
        items.fold(HeldPrivileges::default(), |sum, item| sum | item.held)
    }

    fn item_mut(&mut self, like: &AclItem) -> Option<&mut AclItem> {
        let mut items = self.0.iter_mut();
        items.find(|item| (item.grantee, item.grantor) == (like.grantee, like.grantor))
    }

    pub fn grant(&mut self, granted: AclItem) {
        match self.item_mut(&granted) {
            Some(item) => item.held = item.held | granted.held,
            None if granted.held.usable.is_empty() => {}
            None => self.0.push(granted),
        }
    }

    /// Removes privileges, with their grant options, and grant options alone. With `cascade`, also removes what
    /// the grantee has granted by an option that it loses; the `owner` never loses one. `inherits` says whether
    /// its first role has the privileges of its second.
    ///
    /// # Errors
    /// `2BP01` if there are such grants and `cascade` is not set.
    pub fn revoke(
        &mut self,
        revoked: AclItem,
        (owner, cascade): (Oid, bool),
        inherits: &dyn Fn(Oid, Oid) -> bool,
    ) -> Result<(), SqlError> {
        let Some(AclItem { held, .. }) = self.item_mut(&revoked) else {
            return Ok(());
        };
        let lost = held.grantable & (revoked.held.usable | revoked.held.grantable);
        (held.usable, held.grantable) = (held.usable - revoked.held.usable, held.grantable - lost);
        self.0.retain(|item| !item.held.usable.is_empty());
        let grantor = revoked.grantee;
        let lost = lost - self.held(|role| inherits(grantor, role)).grantable;
        let is_dependent =
            |item: &&AclItem| item.grantor == grantor && item.held.usable.has_any(lost);
        while let Some(dependent) = self.0.iter().find(is_dependent).copied()
            && !inherits(grantor, owner)
        {
            if !cascade {
                let state = SqlState::DEPENDENT_OBJECTS_STILL_EXIST;
                return Err(SqlError::new(state, "dependent privileges exist")
                    .with_hint("Use CASCADE to revoke them too."));
            }
            let held = HeldPrivileges::new(lost, true);
            self.revoke(AclItem { held, ..dependent }, (owner, cascade), inherits)?;
        }
        Ok(())
    }

    /// Removes all that was granted to a role, and all that depends on it.
    pub fn revoke_all(&mut self, role: Oid, owner: Oid) -> Result<(), SqlError> {
        while let Some(item) = self.0.iter().find(|item| item.grantee == role).copied() {
            self.revoke(item, (owner, true), &|member, role| member == role)?;
        }
        self.0.retain(|item| item.grantor != role);
        Ok(())
    }

    fn replace_role(&mut self, old: Oid, new: Oid) {
        let replaced = |role| if role == old { new } else { role };
        for item in std::mem::take(&mut self.0) {
            let (grantee, grantor) = (replaced(item.grantee), replaced(item.grantor));
            self.grant(AclItem {
                grantee,
                grantor,
                ..item
            });
        }
    }

    /// The same in the order of the grantees' OIDs.
    #[must_use]
    pub fn sorted(mut self) -> Self {
        self.0.sort_by_key(|item| (item.grantee, item.grantor));
        self
    }
}

/// The lists of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants {
    /// `None` stands for [`Acl::initial`].
    pub acl: Option<Acl>,
    /// Those of a relation's columns, by attnum.
    pub columns: BTreeMap<i16, Acl>,
}

impl From<Option<Acl>> for Grants {
    fn from(acl: Option<Acl>) -> Self {
        Self {
            acl,
            columns: BTreeMap::new(),
        }
    }
}

impl Grants {
    /// What is granted on the whole object to the roles that satisfy `is_counted`.
    pub fn held(
        &self,
        (class, owner): (AclClass, Oid),
        is_counted: impl Fn(Oid) -> bool,
    ) -> HeldPrivileges {
        let mut held = HeldPrivileges::default();
        let [public, own] = class.initial_privileges();
        let is_owner = is_counted(owner);
        match &self.acl {
            Some(acl) => held = acl.held(is_counted),
            None => held.usable = if is_owner { own } else { public },
        }
        if is_owner {
            held.grantable = class.privileges();
        }
        held
    }

    fn lists(&mut self) -> impl Iterator<Item = &mut Acl> {
        self.acl.iter_mut().chain(self.columns.values_mut())
    }

    /// Gives the place of the `old` owner to the `new` one.
    pub fn change_owner(&mut self, old: Oid, new: Oid) {
        self.lists().for_each(|acl| acl.replace_role(old, new));
    }

    /// [`Acl::revoke_all`] in every list.
    pub fn revoke_all(&mut self, role: Oid, owner: Oid) -> Result<(), SqlError> {
        self.lists()
            .try_for_each(|acl| acl.revoke_all(role, owner))?;
        self.columns.retain(|_, acl| !acl.0.is_empty());
        Ok(())
    }

    /// The roles that the lists name, perhaps repeated.
    pub fn roles(&self) -> impl Iterator<Item = Oid> {
        let items = self
            .acl
            .iter()
            .chain(self.columns.values())
            .flat_map(Acl::items);
        items
            .flat_map(|item| [item.grantee, item.grantor])
            .filter(|role| *role != PUBLIC_ROLE)
    }
}
