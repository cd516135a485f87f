//! Divides the key space into [`Piece`]s, each with the replica that has the latest state of its keys.
//!
//! Every split, freeze and merge raises the generation of all keys that it touches. So of two replicas with a key,
//! the one with the higher generation is later, and within a generation the one with the higher applied position.
//! A replica that may have holes comes last in its generation.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::survivor::SurvivingReplica;
use crate::keys::{self, Span};

/// Keys that come from one replica, or from none.
pub(super) struct Piece<'a> {
    pub(super) span: Span,
    /// `None` if no survivor has the keys.
    pub(super) source: Option<&'a SurvivingReplica>,
    /// The source has every committed entry of its range.
    pub(super) is_complete: bool,
}

/// The pieces in key order. They cover all keys, and the first is the system range.
pub(super) fn choose(replicas: &[SurvivingReplica]) -> Vec<Piece<'_>> {
    let mut ranked = Vec::from_iter(replicas);
    ranked.sort_by_key(|own| {
        let is_sound = !own.may_have_holes;
        Reverse((own.descriptor.generation, is_sound, own.applied.position))
    });
    let (mut pieces, mut seen) = (Vec::new(), BTreeSet::new());
    let mut uncovered = vec![keys::system_span(), keys::user_span()];
    for replica in ranked {
        let own = &replica.descriptor.span;
        // A later replica of the range has given these keys to a range that no survivor has.
        let is_superseded = !seen.insert(replica.descriptor.range);
        let is_latest = |peer: &SurvivingReplica| {
            peer.descriptor.range != replica.descriptor.range
                || peer.applied.position <= replica.applied.position
        };
        let is_whole = !is_superseded && !replica.may_have_holes && replicas.iter().all(is_latest);
        for span in uncovered.iter().filter_map(|span| span.intersection(own)) {
            pieces.push(Piece {
                span,
                source: Some(replica),
                is_complete: is_whole && meets_every_majority(replica, replicas),
            });
        }
        uncovered = uncovered
            .iter()
            .flat_map(|span| span.without(own))
            .collect();
    }
    pieces.extend(uncovered.into_iter().map(|span| Piece {
        span,
        source: None,
        is_complete: false,
    }));
    pieces.sort_by(|one, other| one.span.start.cmp(&other.span.start));
    pieces
}

/// Whether the voters without a surviving log are too few to have committed an entry by themselves.
fn meets_every_majority(replica: &SurvivingReplica, replicas: &[SurvivingReplica]) -> bool {
    let range = replica.descriptor.range;
    let peers = replicas
        .iter()
        .filter(|peer| peer.descriptor.range == range);
    let present = BTreeSet::from_iter(peers.filter_map(|peer| Some(peer.log.as_ref()?.0)));
    let configs = replica.membership().unwrap_or_default().configs;
    // A joint configuration needs both majorities, so one is enough here.
    configs
        .iter()
        .any(|voters| voters.difference(&present).count() * 2 <= voters.len())
}
