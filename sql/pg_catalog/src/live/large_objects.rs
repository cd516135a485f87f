//! `pg_largeobject_metadata` and `pg_largeobject`, whose rows the transaction reads from the tables of large objects.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::listing::Listing;
use pontoon_types::context::large_object::LargeObjectCall;
use pontoon_types::registry::EvalContext;

use crate::row::Row;

type Rows = Result<Vec<Row>, SqlError>;

fn rows(call: LargeObjectCall<'_>, cx: &dyn EvalContext) -> Rows {
    cx.transaction()?.large_objects(call)
}

pub(crate) fn metadata(_: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    rows(LargeObjectCall::Objects(listing.oids().as_deref()), cx)
}

pub(crate) fn pages(_: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    rows(LargeObjectCall::Pages(listing.oids().as_deref()), cx)
}
