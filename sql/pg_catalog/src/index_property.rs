//! `pg_indexam_has_property`, `pg_index_has_property` and `pg_index_column_has_property`. Each returns `None` for
//! a property that does not apply.

use pontoon_catalog::desc::IndexDesc;
use pontoon_types::Oid;
use pontoon_types::order::opclass::IndexMethod;

use crate::system::access_methods::ACCESS_METHODS;

pub(crate) fn of_method(method: Oid, property: &str) -> Option<bool> {
    let (_, name, ..) = ACCESS_METHODS
        .into_iter()
        .find(|(oid, .., kind)| *oid == method.0 && *kind == "i")?;
    Some(match property {
        "can_order" | "can_unique" => name == "btree",
        "can_multi_col" => !matches!(name, "hash" | "spgist"),
        "can_exclude" => !matches!(name, "gin" | "brin"),
        "can_include" => matches!(name, "btree" | "gist" | "spgist"),
        _ => return None,
    })
}

pub(crate) fn of_index(index: &IndexDesc, property: &str) -> Option<bool> {
    Some(match property {
        "clusterable" | "index_scan" => index.method != IndexMethod::Gin,
        "bitmap_scan" => true,
        "backward_scan" => index.method == IndexMethod::Btree,
        _ => return None,
    })
}

/// `number` counts the keys and then the columns of INCLUDE, from 1.
pub(crate) fn of_column(index: &IndexDesc, number: i64, property: &str) -> Option<bool> {
    let at = usize::try_from(number - 1)
        .ok()
        .filter(|at| *at < index.columns.len() + index.include.len())?;
    let (key, is_ordered) = (index.columns.get(at), index.method == IndexMethod::Btree);
    let has = match property {
        "asc" => !key?.descending,
        "desc" => key?.descending,
        "nulls_first" => key?.nulls_first,
        "nulls_last" => !key?.nulls_first,
        "orderable" => key.is_some(),
        "distance_orderable" => false,
        "returnable" => true,
        "search_array" | "search_nulls" => key.map(|_| true)?,
        _ => return None,
    };
    Some(has && is_ordered)
}
