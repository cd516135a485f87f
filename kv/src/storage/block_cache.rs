//! Empties the block cache of the storage engine, fjall, which has no call for that.
//!
//! The cache takes a block's weight from its header. Filler blocks with a weight and no data evict
//! the real blocks, and are then replaced by zero-weight ones. They belong to no tree, so no read
//! finds one.

use lsm_tree::table::block::{Block, BlockOffset, BlockType, Header};
use lsm_tree::{Cache, Checksum, GlobalTableId, Slice};

/// The number of fillers that fill the cache. Each must fit in a shard, of which there are up to 256.
const FILLERS_PER_CACHE: u64 = 2_048;
/// How many times the cache's capacity is inserted as fillers. Once is too few: a hot block survives two
/// sweeps of the CLOCK hand, and fillers spread unevenly over the shards.
const FILL_ROUNDS: u64 = 6;

/// Evicts all blocks that are not read concurrently.
pub(super) fn clear(cache: &Cache) {
    let table = GlobalTableId::from((u64::MAX, u64::MAX));
    let weight = u32::try_from(cache.capacity() / FILLERS_PER_CACHE).unwrap_or(u32::MAX);
    let offsets = (0..FILLERS_PER_CACHE * FILL_ROUNDS).map(BlockOffset);
    for offset in offsets.clone() {
        cache.insert_block(table, offset, filler(weight));
        // Only a block that is read again evicts hot ones.
        drop(cache.get_block(table, offset));
    }
    for offset in offsets.filter(|offset| cache.get_block(table, *offset).is_some()) {
        cache.insert_block(table, offset, filler(0));
    }
}

fn filler(weight: u32) -> Block {
    let header = Header {
        block_type: BlockType::Data,
        checksum: Checksum::from_raw(0),
        data_length: 0,
        uncompressed_length: weight,
    };
    Block {
        header,
        data: Slice::empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_blocks_are_evicted_and_the_cache_fills_again() {
        let cache = Cache::with_capacity_bytes(128 << 20);
        let table = GlobalTableId::from((1, 1));
        let offsets = (0..10_000).map(BlockOffset);
        let is_cached = |offset: &BlockOffset| cache.get_block(table, *offset).is_some();
        for _ in 0..3 {
            for offset in offsets.clone() {
                cache.insert_block(table, offset, filler(8 << 10));
            }
            for _ in 0..3 {
                assert!(offsets.clone().filter(is_cached).count() > 9_900);
            }
            clear(&cache);
            assert_eq!(offsets.clone().filter(is_cached).count(), 0);
            assert!(cache.size() < 1 << 20);
        }
    }
}
